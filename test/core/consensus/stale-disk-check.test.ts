import { describe, expect, test } from 'vitest'
import type { Statement } from '../../../src/core/base/crypto.ts'
import { term } from '../../../src/core/base/ids.ts'
import {
  STALE_DISK_CHECK_RETRY_INTERVAL_MS,
  STALE_DISK_CHECK_TIMEOUT_MS,
} from '../../../src/core/base/timing.ts'
import { type LeaderRecord, voteStatement } from '../../../src/core/consensus/leader-record.ts'
import { rememberSignedEntry, rememberSignedVote } from '../../../src/core/consensus/stale-disk-check.ts'
import { simpleConfig } from '../../../src/core/plan/joint-config.ts'
import { computePlanHash, planStatement } from '../../../src/core/plan/plan.ts'
import type { Message } from '../../../src/core/protocol.ts'
import type { Durable } from '../../../src/core/state.ts'
import { atLeast, defined } from '../../defined.ts'
import {
  type Actor,
  followersOf,
  formed,
  leaderOf,
  logged,
  planIn,
  sent,
  statusIn,
  type TestWorld,
} from '../harness.ts'

/** Returns a copy of one server's disk from before its latest signatures and votes. */
async function backup(): Promise<{ world: TestWorld; voter: Actor; copy: Durable }> {
  const world = await formed({ count: 4, expect: 3, off: (i) => i === 3, cluster: { distribution: 'etcd' } })
  world.pass(2_000)
  const voter = leaderOf(world)
  const copy = defined(voter.disk)
  world.switchOn(world.actor(3))
  world.pass(5_000)
  expect(planIn(voter).index).toBeGreaterThan(copy.certified?.index ?? 0)
  expect(planIn(voter).signatures.map(({ node }) => node)).toContain(voter.id)
  return { world, voter, copy }
}

const pollIn = (voter: Actor, at: number): Message => ({
  kind: 'poll',
  pre: false,
  era: planIn(voter).plan.era,
  term: term(at),
  lastTerm: term(at),
  lastIndex: at,
})

describe('a server whose disk was restored from an old copy', () => {
  test('reports state.restored and stops voting when it finds its own signature in a newer plan', async () => {
    const { world, voter, copy } = await backup()
    world.switchOff(voter)
    voter.disk = copy
    world.switchOn(voter)
    expect(voter.state.blocked?.code).toBe('state.restored')
    expect(statusIn(world, voter).problems.map(({ code }) => code)).toContain('state.restored')
    const [other] = world.actors.filter(({ id }) => id !== voter.id && planIn(voter).plan.voters.includes(id))
    if (other === undefined) throw new Error('no voter')
    const votes = sent(voter, 'poll.answer').length
    world.receive(voter, other.id, {
      kind: 'poll',
      pre: false,
      era: planIn(other).plan.era,
      term: term(50),
      lastTerm: term(50),
      lastIndex: 50,
    })
    expect(sent(voter, 'poll.answer')).toHaveLength(votes)
  })

  test('stays detectable: its peers never replace the newest Raft log entry that the server signed with an older entry', async () => {
    const { world, voter } = await backup()
    const [other] = atLeast(1, followersOf(world))
    const known = defined(other?.state.staleDiskCheck.entries.get(voter.id))
    rememberSignedEntry(other.state, voter.id, { ...known, index: known.index + 5 })
    rememberSignedEntry(other.state, voter.id, known)
    expect(other.state.staleDiskCheck.entries.get(voter.id)?.index).toBe(known.index + 5)
    rememberSignedEntry(other.state, other.id, known)
    expect(other.state.staleDiskCheck.entries.has(other.id)).toBe(false)
  })

  test('still answers a peer that asks for the last Raft log entry with the peer’s signature', async () => {
    const { world, voter, copy } = await backup()
    const newest = planIn(voter)
    const other = defined(newest.signatures.find(({ node }) => node !== voter.id)?.node)
    world.switchOff(voter)
    voter.disk = copy
    world.switchOn(voter)
    expect(voter.state.blocked?.code).toBe('state.restored')
    world.receive(voter, other, { kind: 'plan.share', certified: newest })
    world.receive(voter, other, { kind: 'recall', era: newest.plan.era })
    expect(sent(voter, 'recalled').at(-1)?.entry).toMatchObject({ term: newest.term, index: newest.index })
    expect(planIn(voter).index).toBe(copy.certified?.index)
  })

  test('stays out of service after another restart', async () => {
    const { world, voter, copy } = await backup()
    world.switchOff(voter)
    voter.disk = copy
    world.switchOn(voter)
    world.switchOff(voter)
    world.drop = () => true
    world.switchOn(voter)
    expect(voter.state.blocked?.code).toBe('state.restored')
    expect(voter.state.replication.role).toBe('idle')
  })

  test('stops its datastore', async () => {
    const { world, voter, copy } = await backup()
    world.switchOff(voter)
    voter.disk = copy
    voter.order = null
    world.switchOn(voter)
    expect(voter.order).toMatchObject({ kind: 'etcd', action: 'stop' })
  })

  test('is blocked with state.restored if the leader’s DHT record contains a vote that the server cast after the copy was made', async () => {
    const world = await formed({ count: 3 })
    const voter = defined(followersOf(world)[0])
    const copy = voter.disk
    world.switchOff(leaderOf(world))
    world.until(() => world.actors.some((actor) => actor.isOn && actor.state.replication.leadership !== null))
    const record = world.actors
      .flatMap((actor) => actor.effects)
      .filter((effect) => effect.kind === 'publish')
      .map((effect): LeaderRecord => effect.record)
      .find((found) => found.term > 1)
    if (record === undefined) throw new Error('nothing was published')
    expect(record.votes.map(({ node }) => node)).toContain(voter.id)
    world.switchOff(voter)
    voter.disk = copy
    world.drop = () => true
    world.switchOn(voter)
    const votes = record.votes.toSorted((a, b) => Number(a.node === voter.id) - Number(b.node === voter.id))
    world.dispatch(voter, { kind: 'leader-records', records: [{ ...record, votes }] })
    expect(voter.state.blocked?.code).toBe('state.restored')
  })
})

describe('while checking at startup that its disk is not an old copy, a server', () => {
  test('does not vote as long as it is waiting for a peer’s reply', async () => {
    const world = await formed({ count: 3, cluster: { distribution: 'etcd' } })
    const [voter, other] = atLeast(2, followersOf(world))
    world.switchOff(voter)
    world.drop = (from, _to, message) => from === other && message.kind === 'recalled'
    voter.order = null
    world.switchOn(voter)
    world.pass(STALE_DISK_CHECK_RETRY_INTERVAL_MS * 3)
    expect(sent(voter, 'recall').length).toBeGreaterThan(2)
    expect(voter.state.replication.role).toBe('idle')
    expect(voter.order).toBeNull()
    expect(statusIn(world, voter).waitingFor.join()).toContain('the votes that this server signed')
    const votes = sent(voter, 'poll.answer').length
    world.receive(voter, other.id, pollIn(voter, 50))
    expect(sent(voter, 'poll.answer')).toHaveLength(votes)
    world.drop = () => false
    world.pass(STALE_DISK_CHECK_RETRY_INTERVAL_MS)
    expect(voter.state.replication.role).not.toBe('idle')
    expect(voter.order).not.toBeNull()
  })

  test('signs no Raft log entry as long as it is waiting for a peer’s reply', async () => {
    const world = await formed({ count: 4, expect: 3, off: (i) => i === 3 })
    world.pass(5_000)
    const former = leaderOf(world)
    const [voter, next] = atLeast(2, followersOf(world))
    const copy = voter.disk
    // The leader proposes an entry that reaches no follower.
    world.drop = (from, to) => from === former || (to === former && from !== world.actor(3))
    world.switchOn(world.actor(3))
    world.until(() => sent(former, 'offer').some(({ index }) => index > planIn(voter).index))
    const offer = defined(sent(former, 'offer').at(-1))
    // The voter elects a new leader, and so must not sign anything in the old term.
    world.until(() => next.state.replication.role === 'leader' || voter.state.replication.role === 'leader')
    expect(voter.state.durable.voting.term).toBeGreaterThan(offer.term)
    world.switchOff(voter)
    voter.disk = copy
    world.drop = () => true
    world.switchOn(voter)
    const signed = sent(voter, 'signed').length
    world.receive(voter, former.id, offer)
    // If the voter signed, the old leader would have a majority for an entry that the new leader lacks.
    expect(sent(voter, 'signed')).toHaveLength(signed)
  })

  test('stops waiting after a timeout and resumes normal operation if no peer responds', async () => {
    const world = await formed({ count: 3 })
    const voter = leaderOf(world)
    for (const actor of world.actors) world.switchOff(actor)
    world.switchOn(voter)
    world.pass(STALE_DISK_CHECK_TIMEOUT_MS - 1)
    expect(voter.state.replication.role).toBe('idle')
    world.pass(1)
    expect(voter.state.replication.role).not.toBe('idle')
  })

  test('reports state.restored if the leader has the server’s signature on an uncommitted Raft log entry that is missing from the disk', async () => {
    const world = await formed({ count: 6, expect: 5, off: (i) => i >= 5, cluster: { servers: 5 } })
    world.pass(2_000)
    const leader = leaderOf(world)
    const [voter, ...others] = atLeast(1, followersOf(world))
    const copy = voter.disk
    // Only one follower receives the entry, so it is not committed.
    world.drop = (from, to, message) => from === leader && others.includes(to) && message.kind === 'offer'
    world.switchOn(world.actor(5))
    world.until(() => voter.state.durable.voting.accepted !== null)
    expect(planIn(leader).index).toBe(copy?.certified?.index)
    world.switchOff(voter)
    voter.disk = copy
    world.switchOn(voter)
    world.pass(STALE_DISK_CHECK_RETRY_INTERVAL_MS)
    expect(voter.state.blocked?.code).toBe('state.restored')
  })

  test('reports state.restored if its vote for the current leader is missing from the disk', async () => {
    const world = await formed({ count: 3 })
    const [voter, other] = atLeast(2, followersOf(world))
    const copies = new Map([voter, other].map((actor) => [actor, actor.disk]))
    world.switchOff(leaderOf(world))
    world.until(() => world.actors.some((actor) => actor.isOn && actor.state.replication.leadership !== null))
    const elector = leaderOf(world) === voter ? other : voter
    world.switchOff(elector)
    elector.disk = copies.get(elector) ?? null
    world.drop = (_from, _to, message) => message.kind === 'plan.share'
    world.switchOn(elector)
    world.pass(STALE_DISK_CHECK_RETRY_INTERVAL_MS)
    expect(elector.state.blocked?.code).toBe('state.restored')
  })

  test('reports state.restored if a peer proves that the server’s vote in the current Raft term differs from the vote on disk', async () => {
    const world = await formed({ count: 3 })
    const [voter, other] = atLeast(2, followersOf(world))
    const { era } = planIn(voter).plan
    const { voting } = voter.state.durable
    const vote = (candidate: Actor, inTerm: number = voting.term) => ({
      term: term(inTerm),
      candidate: candidate.id,
      signature: voter.keys.crypto.sign(voteStatement(era, inTerm, candidate.id)),
    })
    voter.state.durable = { ...voter.state.durable, voting: { ...voting, vote: other.id } }
    world.receive(voter, other.id, { kind: 'recalled', era, entry: null, vote: vote(other) })
    const former = vote(leaderOf(world), voting.term - 1)
    world.receive(voter, other.id, { kind: 'recalled', era, entry: null, vote: former })
    expect(voter.state.blocked).toBeNull()
    world.receive(voter, other.id, { kind: 'recalled', era, entry: null, vote: vote(leaderOf(world)) })
    expect(voter.state.blocked?.code).toBe('state.restored')
  })

  test('can rely on its peers to remember its newest Raft vote, even if they receive an older vote afterwards', async () => {
    const world = await formed({ count: 3 })
    const [voter, other] = atLeast(2, followersOf(world))
    const signature = new Uint8Array(1)
    for (const inTerm of [7, 6])
      rememberSignedVote(other.state, voter.id, { term: term(inTerm), candidate: other.id, signature })
    expect(other.state.staleDiskCheck.votes.get(voter.id)?.term).toBe(7)
  })

  test('ignores forgeries of its own signature in the peers’ replies', async () => {
    const world = await formed({ count: 3 })
    const [voter, other] = atLeast(2, followersOf(world))
    const { era } = planIn(voter).plan
    const signature = other.keys.crypto.sign(new Uint8Array(1))
    const voters = [...planIn(voter).plan.voters]
    world.receive(voter, other.id, {
      kind: 'recalled',
      era,
      entry: { before: voters, voters, term: term(9), index: 9, plan: era, base: era, signature },
      vote: { term: term(9), candidate: other.id, signature },
    })
    expect(voter.state.blocked).toBeNull()
  })
})

describe('a server with an up-to-date disk', () => {
  test('passes the startup check for an outdated disk on each of five restarts', async () => {
    const { world, voter } = await backup()
    for (let i = 0; i < 5; i++) {
      world.switchOff(voter)
      world.pass(i * 2_000)
      world.switchOn(voter)
      world.pass(8_000)
      expect(voter.state.blocked).toBeNull()
    }
  })

  test('is not blocked when it receives a newer plan that it has signed but did not know to be committed', async () => {
    const world = await formed({ count: 5, expect: 3, off: (i) => i >= 3 })
    world.pass(2_000)
    const [voter, other] = atLeast(2, followersOf(world))
    // The voter's signature commits the entry, but the voter never receives the certificate.
    world.switchOff(other)
    world.drop = (_from, to, message) =>
      to === voter && (message.kind === 'certify' || message.kind === 'plan.share')
    world.switchOn(world.actor(3))
    world.until(() => planIn(leaderOf(world)).index > planIn(voter).index)
    expect(planIn(leaderOf(world)).signatures.map(({ node }) => node)).toContain(voter.id)
    expect(voter.state.durable.voting.accepted?.index).toBe(planIn(leaderOf(world)).index)
    world.drop = (_from, to, message) => to === voter && message.kind === 'certify'
    world.until(() => planIn(voter).index === planIn(leaderOf(world)).index)
    expect(voter.state.blocked).toBeNull()
  })

  test('is not blocked with state.restored if a plan or Raft vote carries a forgery of its signature', async () => {
    const { world, voter, copy } = await backup()
    const other = defined(world.actors.find((actor) => actor !== voter))
    world.switchOff(voter)
    voter.disk = copy
    world.drop = () => true
    world.switchOn(voter)
    const { crypto } = other.keys
    const certified = planIn(other)
    const { plan, base } = certified
    const { era, voters } = plan
    // The other voters' signatures make the plan and the leader record valid, even without the forged signature.
    const signedBy = (statement: Statement) =>
      world.actors
        .filter(({ id }) => voters.includes(id))
        .map(({ id: node, keys }) => ({
          node,
          signature: keys.crypto.sign(node === voter.id ? new Uint8Array(1) : statement),
        }))
    const data = planStatement(
      crypto,
      era,
      simpleConfig(voters),
      certified,
      computePlanHash(crypto, plan),
      base,
    )
    world.receive(voter, other.id, {
      kind: 'plan.share',
      certified: { ...certified, signatures: signedBy(data) },
    })
    expect(planIn(voter).index).toBe(certified.index)
    const votes = signedBy(voteStatement(era, 9, other.id))
    const record: LeaderRecord = { era, term: term(9), leader: other.id, addresses: [], votes, chain: [] }
    world.dispatch(voter, { kind: 'leader-records', records: [record] })
    expect(logged(voter, 'leader-record.refused')).toEqual([])
    expect(voter.state.blocked).toBeNull()
  })
})
