import { describe, expect, test } from 'vitest'
import { millis, nodeId, term } from '../../../src/core/base/ids.ts'
import {
  CHECK_QUORUM_TIMEOUT_MS,
  ELECTION_TIMEOUT_MS,
  LEADERLESS_ELECTION_JITTER_MS,
  LEADERLESS_ELECTION_TIMEOUT_MS,
  STALE_DISK_CHECK_TIMEOUT_MS,
  TERM_JUMP_MAX,
} from '../../../src/core/base/timing.ts'
import { step } from '../../../src/core/node.ts'
import type { Message, MessageOf } from '../../../src/core/protocol.ts'
import { atLeast, defined } from '../../defined.ts'
import {
  type Actor,
  followersOf,
  formed,
  leaderOf,
  logged,
  patchPlan,
  planIn,
  pollAnswer,
  sent,
  type TestWorld,
} from '../harness.ts'

const poll = (of: Actor, changes: Partial<MessageOf<'poll'>> = {}): Message => {
  const { certified, voting } = of.state.durable
  if (certified === null) throw new Error('no plan')
  return {
    kind: 'poll',
    pre: false,
    era: certified.plan.era,
    term: term(voting.term + 1),
    lastTerm: certified.term,
    lastIndex: certified.index,
    ...changes,
  }
}

const lead = (to: Actor, inTerm: number): Message => ({
  kind: 'lead',
  era: planIn(to).plan.era.slice(0, 8),
  term: term(inTerm),
  planIndex: 0,
  view: null,
})

const answers = (actor: Actor): MessageOf<'poll.answer'>[] => sent(actor, 'poll.answer')
const isGranted = (actor: Actor): boolean => answers(actor).at(-1)?.granted === true

/** Returns a cluster whose leader is down, before any follower has noticed. */
async function withLeaderDown(): Promise<{ world: TestWorld; voter: Actor; other: Actor; former: Actor }> {
  const world = await formed({ count: 3 })
  const former = leaderOf(world)
  const [voter, other] = atLeast(2, followersOf(world))
  world.switchOff(former)
  world.isolate(voter)
  return { world, voter, other, former }
}

describe('in Raft leader elections, a node', () => {
  test('grants only one vote per term, and saves the vote to disk at once', async () => {
    const { world, voter, other, former } = await withLeaderDown()
    world.receive(voter, other.id, poll(voter))
    expect(isGranted(voter)).toBe(true)
    expect(voter.disk?.voting).toMatchObject({ term: voter.state.durable.voting.term, vote: other.id })
    const inTerm = voter.state.durable.voting.term
    world.receive(voter, former.id, poll(voter, { term: inTerm }))
    expect(isGranted(voter)).toBe(false)
  })

  test('does not vote for a second candidate in the same term after a restart', async () => {
    const { world, voter, other, former } = await withLeaderDown()
    world.receive(voter, other.id, poll(voter))
    const inTerm = voter.state.durable.voting.term
    world.switchOff(voter)
    world.switchOn(voter)
    for (const { id } of planIn(voter).plan.members) {
      world.receive(voter, id, { kind: 'recalled', era: planIn(voter).plan.era, entry: null, vote: null })
    }
    world.receive(voter, former.id, poll(voter, { term: inTerm }))
    expect(isGranted(voter)).toBe(false)
    world.receive(voter, other.id, poll(voter, { term: inTerm }))
    expect(isGranted(voter)).toBe(true)
  })

  test('does not vote for a candidate whose log is behind its own', async () => {
    const { world, voter, other } = await withLeaderDown()
    const { index, term: inTerm } = planIn(voter)
    world.receive(voter, other.id, poll(voter, { lastIndex: index - 1 }))
    expect(isGranted(voter)).toBe(false)
    world.receive(voter, other.id, poll(voter, { lastTerm: term(inTerm - 1), lastIndex: index + 9 }))
    expect(isGranted(voter)).toBe(false)
  })

  test('does not vote in a term below its own', async () => {
    const { world, voter, other, former } = await withLeaderDown()
    world.receive(voter, other.id, poll(voter, { term: term(9) }))
    world.receive(voter, former.id, poll(voter, { term: term(8) }))
    expect(isGranted(voter)).toBe(false)
    expect(answers(voter).at(-1)?.term).toBe(9)
  })

  test('rejects a vote request from a non-voter', async () => {
    const world = await formed({ count: 4 })
    const agent = world.actors.find(({ id, state }) => !state.durable.certified?.plan.voters.includes(id))
    const [voter] = followersOf(world)
    if (agent === undefined || voter === undefined) throw new Error('no agent')
    const before = answers(voter).length
    world.receive(voter, agent.id, poll(voter))
    expect(answers(voter)).toHaveLength(before)
    expect(logged(voter, 'message.refused').at(-1)?.fields).toMatchObject({
      what: 'poll',
      why: 'not a voter',
    })
  })

  test('refuses to vote while it receives heartbeats from its leader', async () => {
    const world = await formed({ count: 3 })
    const [voter, other] = atLeast(2, followersOf(world))
    const inTerm = voter.state.durable.voting.term
    world.receive(voter, other.id, poll(voter, { term: term(inTerm + 1) }))
    expect(isGranted(voter)).toBe(false)
    expect(voter.state.durable.voting.term).toBe(inTerm)
  })

  test('raises its term by only a bounded amount, and does not vote, if a vote request has a term that is far ahead', async () => {
    const { world, voter, other } = await withLeaderDown()
    const { term: inTerm } = voter.state.durable.voting
    const before = answers(voter).length
    world.receive(voter, other.id, poll(voter, { term: term(inTerm + TERM_JUMP_MAX + 1) }))
    expect(answers(voter)).toHaveLength(before)
    expect(voter.disk?.voting).toMatchObject({ term: inTerm + TERM_JUMP_MAX, vote: null })
  })

  test('catches up after a network partition even if the other servers are thousands of terms ahead', async () => {
    const world = await formed({ count: 3 })
    const partitioned = defined(followersOf(world)[0])
    const { term: before } = partitioned.state.durable.voting
    const others = world.actors.filter((actor) => actor !== partitioned)
    world.isolate(partitioned)
    const far: Message = pollAnswer(partitioned, before + 5 * TERM_JUMP_MAX)
    for (const actor of others) {
      world.receive(actor, partitioned.id, far)
      expect(actor.state.durable.voting.term).toBe(before + TERM_JUMP_MAX)
      for (let i = 0; i < 4; i++) world.receive(actor, partitioned.id, far)
    }
    world.until(() => others.every(({ state }) => state.replication.leader !== null))
    const [one, lost] = atLeast(2, others)
    world.switchOff(lost)
    world.rejoin(partitioned)
    world.until(() => partitioned.state.replication.leader !== null && one.state.replication.leader !== null)
    expect(partitioned.state.replication.leaderTerm).toBeGreaterThan(before + 5 * TERM_JUMP_MAX)
  })

  test('grants a pre-vote without changing its durable state', async () => {
    const { world, voter, other } = await withLeaderDown()
    const before = voter.state.durable.voting
    world.receive(voter, other.id, poll(voter, { pre: true }))
    expect(isGranted(voter)).toBe(true)
    expect(voter.state.durable.voting).toEqual(before)
  })

  test('refuses a pre-vote for a term that it has already reached', async () => {
    const { world, voter, other } = await withLeaderDown()
    world.receive(voter, other.id, poll(voter, { pre: true, term: voter.state.durable.voting.term }))
    expect(isGranted(voter)).toBe(false)
  })

  test('does not answer pre-vote requests while it is blocked or is checking whether its disk is an old copy', async () => {
    const world = await formed({ count: 4 })
    const { voters } = planIn(world.actor(0)).plan
    const agent = defined(world.actors.find(({ id }) => !voters.includes(id)))
    const [voter] = atLeast(1, followersOf(world))
    const doesAnswer = (): boolean => {
      const before = answers(agent).length
      world.receive(agent, voter.id, poll(agent, { pre: true }))
      return answers(agent).length > before
    }
    expect(doesAnswer()).toBe(true)
    // The node is still checking whether its disk is stale.
    agent.state.staleDiskCheck.until = millis(world.now + 1_000)
    expect(doesAnswer()).toBe(false)
    agent.state.staleDiskCheck.until = null
    agent.state.blocked = { code: 'node.cloned', message: '', hint: '' }
    expect(doesAnswer()).toBe(false)
  })

  test('does not become a candidate while it is being demoted from server to agent', async () => {
    for (const isLeaving of [true, false]) {
      const { world, voter } = await withLeaderDown()
      const act = { kind: 'remove', node: voter.id, attempt: 1, why: 'demoted', successor: null } as const
      if (isLeaving) patchPlan(voter, { act })
      const before = sent(voter, 'poll').length
      world.pass(20_000)
      expect(sent(voter, 'poll').length === before).toBe(isLeaving)
    }
  })

  test('returns from a partition without raising its term or deposing the leader', async () => {
    const world = await formed({ count: 3 })
    const [isolated] = atLeast(1, followersOf(world))
    const leader = leaderOf(world)
    const inTerm = leader.state.durable.voting.term
    world.isolate(isolated)
    world.pass(120_000)
    world.rejoin(isolated)
    world.pass(10_000)
    expect(isolated.state.durable.voting.term).toBe(inTerm)
    expect(leaderOf(world)).toBe(leader)
  })

  test('rejects a second leader in the same term', async () => {
    const world = await formed({ count: 3 })
    const [voter, other] = atLeast(2, followersOf(world))
    const leader = leaderOf(world)
    world.receive(voter, other.id, lead(voter, voter.state.replication.leaderTerm))
    expect(voter.state.replication.leader).toBe(leader.id)
    expect(logged(voter, 'message.refused').at(-1)?.fields.why).toBe('a second leader in one term')
  })

  test('rejects a leader of an older term after following a newer leader during startup', async () => {
    const { world, voter, other, former } = await withLeaderDown()
    const { term: before } = voter.state.durable.voting
    world.switchOff(voter)
    world.switchOn(voter)
    world.receive(voter, other.id, lead(voter, before + 1))
    expect(voter.state.replication).toMatchObject({ role: 'idle', leader: other.id })
    world.pass(STALE_DISK_CHECK_TIMEOUT_MS)
    world.receive(voter, former.id, lead(voter, before))
    expect(voter.state.replication.leaderTerm).toBe(before + 1)
    expect(voter.disk?.voting.term).toBe(before + 1)
  })

  test('rejects a leader that is not a voter', async () => {
    const world = await formed({ count: 4 })
    const agent = world.actors.find(({ id, state }) => !state.durable.certified?.plan.voters.includes(id))
    const [voter] = followersOf(world)
    if (agent === undefined || voter === undefined) throw new Error('no agent')
    const { leader, leaderTerm } = voter.state.replication
    world.receive(voter, agent.id, lead(voter, leaderTerm + 1))
    expect(voter.state.replication).toMatchObject({ leader, leaderTerm })
    expect(logged(voter, 'message.refused').at(-1)?.fields.why).toBe('not a voter')
  })

  test('raises its term by at most a fixed limit per heartbeat from a leader with a higher term', async () => {
    const { world, voter, other } = await withLeaderDown()
    const { term: before } = voter.state.durable.voting
    world.receive(voter, other.id, lead(voter, before + 1))
    expect(voter.state.replication.leader).toBe(other.id)
    expect(voter.disk?.voting).toMatchObject({ term: before + 1, vote: null })
    world.receive(voter, other.id, lead(voter, before + 5 * TERM_JUMP_MAX))
    // The node stops at an intermediate term, for which it knows no leader.
    expect(voter.state.replication).toMatchObject({ leader: null, leaderTerm: before + 1 })
    expect(voter.disk?.voting.term).toBe(before + 1 + TERM_JUMP_MAX)
  })

  test('accepts a leader’s step-down message only from its own leader and for the current term', async () => {
    const world = await formed({ count: 3 })
    const leader = leaderOf(world)
    const [voter, other] = atLeast(2, followersOf(world))
    const { leaderTerm } = leader.state.replication
    const hasLeaderAfter = (from: Actor, inTerm: number): boolean => {
      const { era } = planIn(voter).plan
      world.receive(voter, from.id, { kind: 'resign', era, term: term(inTerm), successor: null })
      return voter.state.replication.leader !== null
    }
    expect(hasLeaderAfter(other, leaderTerm)).toBe(true)
    expect(hasLeaderAfter(leader, leaderTerm - 1)).toBe(true)
    expect(hasLeaderAfter(leader, leaderTerm)).toBe(false)
  })

  test('does not postpone its election timeout when the connection to the leader breaks', async () => {
    const world = await formed({ count: 3 })
    const voter = defined(followersOf(world)[0])
    const soon = millis(world.now + 1)
    voter.state.replication.electionAt = soon
    world.dispatch(voter, { kind: 'disconnected', peer: leaderOf(world).id })
    expect(voter.state.replication.electionAt).toBe(soon)
  })

  test('stops following its old leader after receiving a plan from a later term', async () => {
    const world = await formed({ count: 4 })
    const agent = world.actors.find(({ id, state }) => !state.durable.certified?.plan.voters.includes(id))
    const former = leaderOf(world)
    if (agent === undefined) throw new Error('no agent')
    world.isolate(agent)
    world.switchOff(former)
    world.pass(30_000)
    const next = world.actors.find(
      ({ id, state }) => id !== former.id && state.replication.leadership !== null,
    )
    const certified = next?.state.durable.certified
    if (next === undefined || certified == null) throw new Error('no other leader')
    // Restore the agent's state from just after the election, when it still followed the old leader.
    Object.assign(agent.state.replication, { leader: former.id })
    agent.state.replication.leaderLastSeenAt = world.now
    world.receive(agent, next.id, { kind: 'plan.share', certified })
    expect(agent.state.replication).toMatchObject({ leader: null, leaderTerm: certified.term })
    world.receive(agent, next.id, {
      kind: 'beat.answer',
      era: certified.plan.era.slice(0, 8),
      term: certified.term,
      leader: 'me',
      planIndex: certified.index,
      view: null,
    })
    expect(agent.state.replication.leader).toBe(next.id)
  })

  test('replies to a deposed leader with the newer term', async () => {
    const { world, voter, other, former } = await withLeaderDown()
    world.receive(voter, other.id, poll(voter, { term: term(7) }))
    world.receive(voter, former.id, lead(voter, 1))
    expect(voter.outbox.at(-1)).toMatchObject({
      to: former.id,
      message: { kind: 'poll.answer', term: 7, granted: false },
    })
    expect(voter.state.durable.voting.term).toBe(7)
  })
})

describe('in a Raft election,', () => {
  test('a candidate does not count a vote with an invalid signature', async () => {
    const world = await formed({ count: 3 })
    const former = leaderOf(world)
    const [candidate, voter] = atLeast(2, followersOf(world))
    world.switchOff(former)
    world.drop = (_from, _to, message) => message.kind === 'poll.answer' && !message.pre
    world.until(() => world.actors.some((actor) => sent(actor, 'poll').some((p) => !p.pre && p.term > 1)))
    const actualCandidate = defined(
      [candidate, voter].find((actor) => actor.state.replication.role === 'candidate'),
    )
    const actualVoter = defined([candidate, voter].find((actor) => actor !== actualCandidate))
    const answer = defined(answers(actualVoter).findLast((given) => given.granted && !given.pre))
    world.receive(actualCandidate, former.id, answer)
    expect(actualCandidate.state.replication.role).toBe('candidate')
    world.receive(actualCandidate, actualVoter.id, { ...answer, term: term(answer.term - 1) })
    expect(actualCandidate.state.replication.role).toBe('candidate')
    world.receive(actualCandidate, actualVoter.id, answer)
    expect(actualCandidate.state.replication.role).toBe('leader')
  })

  test('a candidate does not count a pre-vote for an earlier term', async () => {
    const { world, voter, other } = await withLeaderDown()
    world.drop = () => true
    world.until(() => voter.state.replication.role === 'pre-candidate')
    const { term: before } = voter.state.durable.voting
    const preVote = (inTerm: number): Message => ({ ...pollAnswer(voter, inTerm), pre: true, granted: true })
    world.receive(voter, other.id, preVote(before))
    expect(voter.state.replication.role).toBe('pre-candidate')
    world.receive(voter, other.id, preVote(before + 1))
    expect(voter.state.replication.role).toBe('candidate')
  })

  test('a candidate never becomes leader without a majority', async () => {
    const world = await formed({ count: 3 })
    for (const voter of followersOf(world)) world.switchOff(voter)
    world.pass(600_000)
    expect(world.actors.some(({ isOn, state }) => isOn && state.replication.leadership !== null)).toBe(false)
  })

  test('a leader is elected in a higher term if the candidate restarts before the votes arrive', async () => {
    const world = await formed({ count: 3 })
    const former = leaderOf(world)
    world.switchOff(former)
    world.drop = (_from, _to, message) => message.kind === 'poll.answer' && !message.pre
    world.until(() => world.actors.some(({ state }) => state.replication.role === 'candidate'))
    const candidate = defined(world.actors.find(({ state }) => state.replication.role === 'candidate'))
    const { term: inTerm } = candidate.state.durable.voting
    world.switchOff(candidate)
    world.switchOn(candidate)
    world.drop = () => false
    world.until(() => world.actors.some((actor) => actor.isOn && actor.state.replication.role === 'leader'))
    expect(leaderOf(world).state.durable.voting.term).toBeGreaterThan(inTerm)
  })
})

describe('the Raft leader', () => {
  test('is replaced within two election timeouts after it goes down', async () => {
    const world = await formed({ count: 3 })
    const former = leaderOf(world)
    world.switchOff(former)
    world.pass(ELECTION_TIMEOUT_MS + LEADERLESS_ELECTION_TIMEOUT_MS + 2 * LEADERLESS_ELECTION_JITTER_MS)
    expect(leaderOf(world)).not.toBe(former)
  })

  test('steps down when it cannot reach a majority', async () => {
    const world = await formed({ count: 3 })
    const leader = leaderOf(world)
    world.isolate(leader)
    world.pass(CHECK_QUORUM_TIMEOUT_MS + 2_000)
    expect(leader.state.replication.leadership).toBeNull()
    expect(logged(leader, 'leader.stepped-down').at(-1)?.fields.why).toBe('no majority answers')
  })

  test('keeps its role if one of its two followers goes down', async () => {
    const world = await formed({ count: 3 })
    const [voter] = atLeast(1, followersOf(world))
    const leader = leaderOf(world)
    world.switchOff(voter)
    world.pass(60_000)
    expect(leaderOf(world)).toBe(leader)
  })

  test('does not step down after its process was paused, if a follower’s heartbeat reply is still waiting to be read', async () => {
    const world = await formed({ count: 3 })
    const leader = leaderOf(world)
    const voter = defined(followersOf(world)[0])
    const { keys, state } = leader
    const late = millis(world.now + CHECK_QUORUM_TIMEOUT_MS + 1)
    const answer = defined(sent(voter, 'beat').at(-1))
    step(keys.crypto, state, late, { kind: 'timer' }, true)
    expect(state.replication.role).toBe('leader')
    step(keys.crypto, state, late, { kind: 'message', from: voter.id, message: answer })
    expect(state.replication.role).toBe('leader')
    step(keys.crypto, state, millis(late + CHECK_QUORUM_TIMEOUT_MS + 1), { kind: 'timer' })
    expect(state.replication.role).toBe('follower')
  })

  test('steps down if a follower replies with a higher term', async () => {
    const world = await formed({ count: 3 })
    const leader = leaderOf(world)
    const voter = defined(followersOf(world)[0])
    world.receive(leader, voter.id, pollAnswer(leader, 5))
    expect(leader.state.replication.leadership).toBeNull()
    expect(leader.state.durable.voting).toMatchObject({ term: 5, vote: null })
  })

  test('ignores a higher term from a non-member', async () => {
    const world = await formed({ count: 3 })
    const leader = leaderOf(world)
    const { term: before } = leader.state.durable.voting
    world.receive(leader, nodeId('stranger'), pollAnswer(leader, 5))
    expect(leader.state.durable.voting.term).toBe(before)
    expect(leaderOf(world)).toBe(leader)
  })

  test('steps down when muster detects another machine with the same identity', async () => {
    const world = await formed({ count: 3 })
    const leader = leaderOf(world)
    leader.state.blocked = { code: 'node.cloned', message: '', hint: '' }
    world.dispatch(leader, { kind: 'timer' })
    expect(leader.state.replication.leadership).toBeNull()
    expect(leader.state.replication.role).toBe('idle')
  })

  test('is elected by its own vote in a single-server cluster', async () => {
    const world = await formed({ count: 1 })
    expect(leaderOf(world).state.durable.certified?.index).toBe(1)
  })
})
