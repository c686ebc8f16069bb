import { describe, expect, test } from 'vitest'
import { term } from '../../../src/core/base/ids.ts'
import { CHANGES_PER_ENTRY_MAX } from '../../../src/core/base/timing.ts'
import { propose } from '../../../src/core/consensus/replication.ts'
import type { PlanChange } from '../../../src/core/plan/change-schema.ts'
import { applyChanges } from '../../../src/core/plan/changes.ts'
import { simpleConfig } from '../../../src/core/plan/joint-config.ts'
import { computePlanHash, planStatement } from '../../../src/core/plan/plan.ts'
import type { MessageOf } from '../../../src/core/protocol.ts'
import { atLeast, defined } from '../../defined.ts'
import {
  type Actor,
  followersOf,
  formed,
  leaderOf,
  logged,
  planIn,
  pollAnswer,
  sent,
  stepOf,
  type TestWorld,
} from '../harness.ts'

/** Proposes a datastore initialisation, which the tests detect by the disruption lock in the plan. */
const proposeInitialise = (world: TestWorld, leader: Actor, node: Actor): void =>
  proposeChange(world, leader, { kind: 'initialise', node: node.id })

function proposeChange(world: TestWorld, leader: Actor, what: PlanChange['what']): void {
  const step = stepOf(world, leader)
  propose(step, what)
  leader.disk = leader.state.durable
  for (const effect of step.effects) {
    if (effect.kind === 'send') leader.outbox.push({ to: effect.to, message: effect.message })
  }
}

const offerOf = (leader: Actor): MessageOf<'offer'> => defined(sent(leader, 'offer').at(-1))

/** Builds an AppendEntries message with these causes and the resulting plan. */
function offerWith(
  leader: Actor,
  descriptions: readonly PlanChange['what'][],
  ahead = 1,
): MessageOf<'offer'> {
  const { index: baseIndex, plan: before } = planIn(leader)
  const { crypto } = leader.keys
  const { term } = leader.state.durable.voting
  const index = baseIndex + ahead
  const causes = descriptions.map((what) => ({ what, by: leader.id, term, index, at: 3 }))
  const plan = defined(applyChanges(crypto, before, causes))
  const base = computePlanHash(crypto, before)
  return {
    kind: 'offer',
    era: plan.era,
    term,
    index,
    plan: computePlanHash(crypto, plan),
    base,
    baseIndex,
    causes,
  }
}

/** Returns the plan changes that start and complete a server's removal. */
const removal = ({ id: node }: Actor, attempt: number): PlanChange['what'][] => [
  { kind: 'remove', node, why: 'dead' },
  { kind: 'left', node, attempt },
]

const third = (world: TestWorld, ...others: readonly Actor[]): Actor =>
  defined(world.actors.find((actor) => !others.includes(actor)))

async function threeServers(): Promise<{ world: TestWorld; leader: Actor; voter: Actor; other: Actor }> {
  const world = await formed({ count: 3, cluster: { distribution: 'none' } })
  world.pass(2_000)
  const leader = leaderOf(world)
  const [voter, other] = atLeast(2, followersOf(world))
  return { world, leader, voter, other }
}

/** Proposes an entry, and drops its `offer` and `signed` messages so that the test can deliver them. */
async function intercepted() {
  const { world, leader, voter, other } = await threeServers()
  world.drop = (_from, _to, { kind }) => kind === 'offer' || kind === 'signed'
  proposeInitialise(world, leader, voter)
  return { world, leader, voter, other, offer: offerOf(leader) }
}

describe('in Raft log replication,', () => {
  test('an entry is committed and reaches every node once a majority of the servers has signed it', async () => {
    const { world, leader, voter } = await threeServers()
    const before = planIn(leader).index
    proposeInitialise(world, leader, voter)
    world.pass(2_000)
    for (const actor of world.actors) {
      expect(planIn(actor).index).toBe(before + 1)
      expect(planIn(actor).plan.act?.node).toBe(voter.id)
    }
  })

  test('an entry stays uncommitted if only the leader has signed it', async () => {
    const { world, leader, voter } = await threeServers()
    world.drop = (from, to) => from === leader || to === leader
    const before = planIn(leader).index
    proposeInitialise(world, leader, voter)
    world.pass(1_000)
    expect(planIn(leader).index).toBe(before)
    expect(leader.state.durable.voting.accepted?.plan.act?.node).toBe(voter.id)
  })

  test('a server saves an entry to disk when signing the entry', async () => {
    const { world, leader, voter, offer } = await intercepted()
    world.receive(voter, leader.id, offer)
    expect(sent(voter, 'signed').at(-1)).toMatchObject({ term: offer.term, index: offer.index })
    expect(voter.disk?.voting.accepted).toMatchObject({ term: offer.term, index: offer.index })
  })

  test('a server refuses to sign an entry whose listed changes do not produce the proposed plan', async () => {
    const { world, leader, voter, other, offer } = await intercepted()
    const count = sent(voter, 'signed').length
    world.receive(voter, leader.id, { ...offer, causes: [] })
    const forgedCauses = offer.causes.map((cause) => ({
      ...cause,
      what: { kind: 'initialise' as const, node: other.id },
    }))
    world.receive(voter, leader.id, { ...offer, causes: forgedCauses })
    expect(sent(voter, 'signed')).toHaveLength(count)
    expect(logged(voter, 'message.refused').at(-1)?.fields.why).toContain('plan does not follow')
    world.receive(voter, leader.id, offer)
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('a server refuses to sign a second, different entry for the same term and index, even after a restart', async () => {
    const { world, leader, voter, other, offer } = await intercepted()
    world.receive(voter, leader.id, offer)
    const count = sent(voter, 'signed').length
    const causes = offer.causes.map((cause) => ({
      ...cause,
      what: { kind: 'initialise' as const, node: other.id },
    }))
    const forged = {
      ...offer,
      causes,
      plan: computePlanHash(voter.keys.crypto, { ...planIn(voter).plan, acts: 9 }),
    }
    world.receive(voter, leader.id, forged)
    expect(logged(voter, 'message.refused').at(-1)?.fields.why).toContain('another entry was signed')
    world.switchOff(voter)
    world.switchOn(voter)
    world.until(() => voter.state.staleDiskCheck.until === null)
    world.receive(voter, leader.id, forged)
    expect(sent(voter, 'signed')).toHaveLength(count)
    world.receive(voter, leader.id, offer)
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('a server refuses to sign an entry from an earlier term', async () => {
    const { world, leader, voter, other, offer } = await intercepted()
    world.receive(voter, other.id, pollAnswer(voter, offer.term + 1))
    const count = sent(voter, 'signed').length
    world.receive(voter, leader.id, offer)
    expect(sent(voter, 'signed')).toHaveLength(count)
  })

  test('a server refuses to sign an entry whose index is already committed', async () => {
    const { world, leader, voter, other } = await threeServers()
    const count = sent(voter, 'signed').length
    const what = { kind: 'initialise', node: other.id } as const
    world.drop = (_from, _to, message) => message.kind === 'signed'
    world.receive(voter, leader.id, offerWith(leader, [what], 0))
    expect(sent(voter, 'signed')).toHaveLength(count)
    world.receive(voter, leader.id, offerWith(leader, [what]))
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('an agent refuses to sign an entry that does not promote the agent to server', async () => {
    const world = await formed({ count: 4, cluster: { distribution: 'none', servers: 3 } })
    world.pass(2_000)
    const leader = leaderOf(world)
    const agent = defined(world.actors.find(({ id }) => !planIn(leader).plan.voters.includes(id)))
    world.receive(agent, leader.id, offerWith(leader, [{ kind: 'initialise', node: leader.id }]))
    expect(sent(agent, 'signed')).toEqual([])
    expect(agent.state.durable.voting.accepted).toBeNull()
  })

  test('an agent saves the new term to disk when signing its own promotion to server', async () => {
    const world = await formed({ count: 4, cluster: { distribution: 'none', servers: 3 } })
    world.pass(2_000)
    const leader = leaderOf(world)
    const agent = defined(world.actors.find(({ id }) => !planIn(leader).plan.voters.includes(id)))
    const sealed = { node: agent.id, sealed: new Uint8Array(8) }
    const offer = offerWith(leader, [{ kind: 'promote', sealed }])
    const later = { ...offer, term: term(offer.term + 1) }
    world.drop = (_from, _to, message) => message.kind === 'signed'
    world.receive(agent, leader.id, later)
    expect(sent(agent, 'signed')).toHaveLength(1)
    expect(agent.disk?.voting).toMatchObject({ term: later.term, accepted: { term: later.term } })
  })

  test('a server refuses to sign an entry after signing one with a higher index', async () => {
    const { world, leader, voter, other } = await threeServers()
    const count = sent(voter, 'signed').length
    world.drop = (_from, _to, message) => message.kind === 'signed'
    const offer = offerWith(leader, [{ kind: 'initialise', node: other.id }])
    world.receive(voter, leader.id, { ...offer, index: offer.index + 1 })
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
    world.receive(voter, leader.id, offer)
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('a follower commits an entry only after seeing a majority’s signatures on that exact entry', async () => {
    const { world, leader, voter } = await threeServers()
    world.drop = (_from, _to, message) => message.kind !== 'offer'
    proposeInitialise(world, leader, voter)
    const offer = offerOf(leader)
    world.receive(voter, leader.id, offer)
    const { index } = planIn(voter)
    const { era, term: inTerm, plan } = offer
    const certify: MessageOf<'certify'> = {
      kind: 'certify',
      era,
      term: inTerm,
      index: offer.index,
      plan,
      signatures: [],
    }
    world.receive(voter, leader.id, certify)
    expect(logged(voter, 'message.refused').at(-1)?.fields.what).toBe('certify')
    // If the certificate is for an entry that the voter did not sign, the voter requests the whole plan.
    const pullCount = (): number => sent(voter, 'plan.pull').length
    for (const [i, other] of [
      { index: offer.index + 1 },
      { term: term(inTerm + 1) },
      { plan: era },
    ].entries()) {
      world.receive(voter, leader.id, { ...certify, ...other })
      expect(pullCount()).toBe(i + 1)
    }
    world.receive(voter, leader.id, { ...certify, index })
    expect(pullCount()).toBe(3)
    expect(planIn(voter).index).toBe(index)
  })

  test('the leader does not count signatures for another index, term or cluster generation towards committing an entry', async () => {
    const { world, leader, voter, other, offer } = await intercepted()
    world.receive(voter, leader.id, offer)
    const signed = defined(sent(voter, 'signed').at(-1))
    const { index, term: inTerm } = signed
    for (const late of [{ index: index - 1 }, { term: term(inTerm - 1) }, { era: planIn(other).base }])
      world.receive(leader, voter.id, { ...signed, ...late })
    expect(logged(leader, 'message.refused')).toEqual([])
    expect(planIn(leader).index).toBe(index - 1)
  })

  test('a server requests a newer plan if a proposed entry builds on a plan that the server lacks', async () => {
    const { world, leader, voter } = await threeServers()
    world.isolate(voter)
    proposeInitialise(world, leader, voter)
    world.pass(1_500)
    expect(planIn(leader).index).toBeGreaterThan(planIn(voter).index)
    const offer = { ...offerOf(leader), baseIndex: planIn(leader).index }
    world.receive(voter, leader.id, offer)
    expect(voter.outbox.at(-1)?.message).toMatchObject({ kind: 'plan.pull', index: planIn(voter).index })
  })

  test('the leader counts neither an agent’s signature nor a signature copied from another server towards committing an entry', async () => {
    const world = await formed({ count: 4, cluster: { distribution: 'none' } })
    world.pass(2_000)
    const leader = leaderOf(world)
    const [voter, other] = atLeast(2, followersOf(world))
    const agent = third(world, leader, voter, other)
    world.drop = (_from, _to, message) => message.kind === 'offer' || message.kind === 'signed'
    const before = planIn(leader).index
    proposeInitialise(world, leader, voter)
    const offer = offerOf(leader)
    world.receive(voter, leader.id, offer)
    const signed = defined(sent(voter, 'signed').at(-1))
    const { crypto } = agent.keys
    const { voters } = planIn(leader).plan
    const own = crypto.sign(
      planStatement(crypto, offer.era, simpleConfig(voters), offer, offer.plan, offer.base),
    )
    world.receive(leader, agent.id, { ...signed, signature: { node: agent.id, signature: own } })
    const stolen = { node: other.id, signature: signed.signature.signature }
    world.receive(leader, other.id, { ...signed, signature: stolen })
    expect(planIn(leader).index).toBe(before)
    world.receive(leader, voter.id, signed)
    expect(planIn(leader).index).toBe(before + 1)
    expect(planIn(leader).signatures.map(({ node }) => node)).not.toContain(agent.id)
  })
})

describe('changing the set of Raft voters', () => {
  const fiveServers = async () => {
    const world = await formed({ count: 5, cluster: { distribution: 'none', servers: 5 } })
    world.pass(2_000)
    const leader = leaderOf(world)
    const [voter, one, two] = atLeast(3, followersOf(world))
    const { acts } = planIn(leader).plan
    return { world, leader, voter, changes: [removal(one, acts + 1), removal(two, acts + 2)] as const }
  }

  test('is rejected if a single log entry would change the set twice', async () => {
    const { world, leader, voter, changes } = await fiveServers()
    world.drop = (_from, _to, message) => message.kind === 'signed'
    const count = sent(voter, 'signed').length
    world.receive(voter, leader.id, offerWith(leader, changes.flat()))
    expect(sent(voter, 'signed')).toHaveLength(count)
    expect(logged(voter, 'message.refused').at(-1)?.fields.why).toBe('it changes the voters twice')
    world.receive(voter, leader.id, offerWith(leader, changes[0]))
    expect(sent(voter, 'signed')).toHaveLength(count + 1)
  })

  test('removes both servers if two removals are requested at the same time', async () => {
    const { world, leader, changes } = await fiveServers()
    for (const what of changes.flat()) proposeChange(world, leader, what)
    world.pass(5_000)
    expect(planIn(leader).plan.history.filter(({ cause }) => cause === 'left')).toHaveLength(2)
  })
})

describe('when processing queued plan changes, the leader', () => {
  test('discards obsolete changes, and discards a server removal that would break the quorum', async () => {
    const { world, leader, voter, other } = await threeServers()
    const proposed = (what: PlanChange['what']): boolean => {
      const before = sent(leader, 'offer').length
      proposeChange(world, leader, what)
      expect(leader.state.replication.leadership?.queue).toEqual([])
      return sent(leader, 'offer').length > before
    }
    const { acts } = planIn(leader).plan
    expect(proposed({ kind: 'stay', node: voter.id, attempt: acts })).toBe(false)
    // With the other follower unresponsive, the removal would leave the leader alone.
    const { ackedAt: acked } = leader.state.replication
    const lastAck = acked.get(other.id) ?? world.now
    acked.delete(other.id)
    expect(proposed({ kind: 'remove', node: voter.id, why: 'dead' })).toBe(false)
    acked.set(other.id, lastAck)
    expect(proposed({ kind: 'remove', node: voter.id, why: 'dead' })).toBe(true)
  })

  test('uses several Raft log entries if the changes do not fit into one', async () => {
    const { world, leader } = await threeServers()
    const { leadership } = leader.state.replication
    const before = sent(leader, 'offer').length
    for (let i = 0; i <= CHANGES_PER_ENTRY_MAX; i++) leadership?.queue.push({ kind: 'lead' })
    world.dispatch(leader, { kind: 'timer' })
    const sizes = new Set(
      sent(leader, 'offer')
        .slice(before)
        .map(({ causes }) => causes.length),
    )
    expect([...sizes]).toEqual([CHANGES_PER_ENTRY_MAX, 1])
  })
})

describe('a new Raft leader', () => {
  test('commits an uncommitted entry of the previous leader by proposing that entry again in the new term', async () => {
    const { world, leader, voter, other } = await threeServers()
    // The entry reaches one voter, and the leader crashes before any other node learns of it.
    world.drop = (_from, to, message) => message.kind === 'offer' && to === other
    proposeInitialise(world, leader, voter)
    const offer = offerOf(leader)
    world.isolate(leader)
    world.receive(voter, leader.id, offer)
    world.isolate(other)
    world.rejoin(other)
    world.switchOff(leader)
    world.drop = () => false
    world.until(() =>
      world.actors.some((actor) => actor !== leader && actor.state.replication.leadership !== null),
    )
    // Only the voter that signed has the newest entry, and can be elected.
    expect(leaderOf(world)).toBe(voter)
    world.pass(2_000)
    expect(planIn(voter)).toMatchObject({ term: offer.term + 1, index: offer.index + 1 })
    expect(planIn(voter).plan.act?.node).toBe(voter.id)
    expect(planIn(other).plan.act?.node).toBe(voter.id)
    // The old leader finds its own change in the new leader's plan.
    world.switchOn(leader)
    world.rejoin(leader)
    world.pass(5_000)
    expect(planIn(leader).index).toBe(planIn(voter).index)
    expect(leader.state.durable.voting.accepted).toBeNull()
  })

  test('makes the previous leader discard an uncommitted log entry that no other server received', async () => {
    const { world, leader, voter, other } = await threeServers()
    world.isolate(leader)
    proposeInitialise(world, leader, voter)
    expect(leader.state.durable.voting.accepted?.plan.act?.node).toBe(voter.id)
    world.until(() => [voter, other].some((actor) => actor.state.replication.leadership !== null))
    world.pass(1_000)
    world.rejoin(leader)
    world.pass(5_000)
    expect(planIn(leader).plan.act).toBeNull()
    expect(leader.state.durable.voting.accepted).toBeNull()
    expect(planIn(leader).index).toBe(planIn(voter).index)
  })

  test('catches up and commits an entry within a second, even if it missed the previous leader’s last commit', async () => {
    const { world, leader, voter, other } = await threeServers()
    // `voter` signed the entry, and becomes leader without knowing that it is certified.
    world.drop = (_from, to, message) =>
      to === voter && (message.kind === 'certify' || message.kind === 'plan.share' || message.kind === 'lead')
    proposeInitialise(world, leader, voter)
    for (const { to, message } of leader.outbox.slice(-2)) {
      if (message.kind === 'offer') world.receive(to === voter.id ? voter : other, leader.id, message)
    }
    const signed = [voter, other].map((actor) => sent(actor, 'signed').at(-1))
    for (const [i, actor] of [voter, other].entries()) {
      const message = signed[i]
      if (message !== undefined) world.receive(leader, actor.id, message)
    }
    expect(planIn(other).index).toBe(planIn(leader).index)
    expect(planIn(voter).index).toBe(planIn(leader).index - 1)
    const changes = planIn(other).index
    world.switchOff(leader)
    world.drop = (from, to, message) =>
      from === other &&
      to === voter &&
      (message.kind === 'digest' || (message.kind === 'poll' && message.term > 1))
    world.until(() => voter.state.replication.leadership !== null)
    world.drop = () => false
    world.pass(1_000)
    expect(planIn(voter).index).toBeGreaterThan(changes)
    expect(planIn(voter).term).toBe(voter.state.durable.voting.term)
    expect(voter.state.durable.voting.accepted).toBeNull()
    expect(planIn(other).index).toBe(planIn(voter).index)
  })
})
