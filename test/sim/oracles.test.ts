import { beforeEach, describe, expect, test } from 'vitest'
import type { Datastore } from '../../sim/machine/machine.ts'
import { millis, term } from '../../src/core/base/ids.ts'
import { MANIFEST_LEASE_DURATION_MS } from '../../src/core/base/timing.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { DistributionSpec } from '../../src/core/plan/specs.ts'
import type { Message } from '../../src/core/protocol.ts'
import { type Actor, createWorld, formed, genesisIn, planIn, sent } from '../core/harness.ts'
import {
  certify,
  clearViolations,
  diskOf,
  expectViolation,
  machineOf,
  machines,
  observedCluster,
  oracles,
  recordSend,
  recordWrite,
  resetOracles,
  setTime,
  violations,
} from './oracle-harness.ts'

beforeEach(resetOracles)

describe('the simulator’s check that only one cluster is bootstrapped', () => {
  test('reports a violation if two machines store different signed versions of the genesis', async () => {
    const world = await observedCluster()
    const [a, b] = [world.actor(0), world.actor(1)]
    recordWrite(a, { genesis: diskOf(a).genesis })
    expect(violations).toEqual([])
    const { genesis, certificate } = genesisIn(b)
    recordWrite(b, { genesis: { genesis: { ...genesis, nextAddress: 99 }, certificate } })
    expectViolation(1, 'two geneses are certified')
  })

  test('is skipped, with a stated reason, if more machines take part in bootstrap than the `expect` setting allows for', async () => {
    const world = await createWorld({ count: 5, expect: 9 })
    for (const actor of world.actors) {
      recordWrite(actor, { founding: { term: term(1), candidate: world.actor(0).id, accepted: null } })
    }
    expect(oracles.bootstrap.exemption()).toBe('1 more machines promised than expect and slack allow')
  })
})

describe('the simulator’s check that nodes honour their Paxos messages during bootstrap', () => {
  const promiseTo = (inTerm: number, candidate: Actor) => ({
    term: term(inTerm),
    candidate: candidate.id,
    accepted: null,
  })

  test('detects a node that makes promises to two candidates in one term, or goes back to a lower term', async () => {
    const world = await createWorld({ count: 3, expect: 9 })
    const [a, b, c] = [world.actor(0), world.actor(1), world.actor(2)]
    recordWrite(a, { founding: promiseTo(2, b) })
    expect(violations).toEqual([])
    recordWrite(a, { founding: promiseTo(2, c) })
    expectViolation(2, 'promised twice in term 2')
    clearViolations()
    recordWrite(b, { founding: promiseTo(5, b) })
    recordWrite(b, { founding: promiseTo(4, b) })
    expectViolation(2, 'went back from bootstrap term 5 to 4')
  })

  test('detects a promise that is sent before it is persisted', async () => {
    const world = await createWorld({ count: 3, expect: 9 })
    const [a, b] = [world.actor(0), world.actor(1)]
    world.receive(a, b.id, { kind: 'prepare', term: term(1), expect: 9 })
    const promise = sent(a, 'promise').at(-1)
    if (promise === undefined) throw new Error('no promise')
    recordSend(a, b, promise)
    expect(violations).toEqual([])
    recordSend(a, b, promise, { ...diskOf(a), founding: { term: term(0), candidate: null, accepted: null } })
    expectViolation(2, 'before it was on its disk')
  })

  test('reports a violation if an accepted proposal or the genesis disappears from a node’s disk', async () => {
    const world = await observedCluster()
    const a = world.actor(0)
    recordWrite(a, { genesis: diskOf(a).genesis })
    expect(diskOf(a).founding.accepted).not.toBeNull()
    recordWrite(a, { founding: { ...diskOf(a).founding, accepted: null } })
    expectViolation(2, 'forgot what it accepted')
    recordWrite(a, { genesis: null })
    expectViolation(2, 'forgot its genesis')
  })

  test('detects a second proposal in one term', async () => {
    const world = await createWorld({ count: 3, off: () => true })
    for (const actor of world.actors) world.switchOn(actor)
    world.until(() => world.actors.some((actor) => sent(actor, 'propose').length > 0))
    const candidate = world.actors.find((actor) => sent(actor, 'propose').length > 0)
    const proposal = candidate === undefined ? undefined : sent(candidate, 'propose')[0]
    if (candidate === undefined || proposal === undefined) throw new Error('no proposal')
    recordSend(candidate, world.actor(0), proposal)
    expect(violations).toEqual([])
    const { genesis, layers } = proposal.proposal
    recordSend(candidate, world.actor(0), {
      ...proposal,
      proposal: { genesis: { ...genesis, nextAddress: 77 }, layers },
    })
    expectViolation(2, 'proposed twice')
  })
})

describe('the simulator’s check that servers honour their Raft votes and signatures', () => {
  const voting = (inTerm: number, vote: Actor | null) => ({
    term: term(inTerm),
    vote: vote?.id ?? null,
    accepted: null,
  })

  test('detects a double vote, a forgotten vote and a decreasing term', async () => {
    const world = await observedCluster()
    const [a, b, c] = [world.actor(0), world.actor(1), world.actor(2)]
    recordWrite(a, { voting: voting(9, b) })
    expect(violations).toEqual([])
    recordWrite(a, { voting: voting(9, c) })
    expectViolation(2, 'voted in term 9')
    recordWrite(b, { voting: voting(9, b) })
    recordWrite(b, { voting: voting(9, null) })
    expectViolation(2, 'forgot its vote of term 9')
    recordWrite(c, { voting: voting(9, null) })
    recordWrite(c, { voting: voting(8, null) })
    expectViolation(2, 'went back from term 9 to 8')
  })

  test('detects a vote or signature that is sent before it is persisted', async () => {
    const world = await observedCluster()
    const [a, b] = [world.actor(0), world.actor(1)]
    const { era } = planIn(a).plan
    const vote: Message = {
      kind: 'poll.answer',
      pre: false,
      era,
      term: term(9),
      granted: true,
      signature: null,
    }
    recordSend(a, b, vote, { ...diskOf(a), voting: voting(9, b) })
    expect(violations).toEqual([])
    recordSend(b, a, vote)
    expectViolation(2, 'voted in term 9 before it was on its disk')
    clearViolations()
    const signature = { node: b.id, signature: new Uint8Array() }
    recordSend(b, a, { kind: 'signed', era, term: term(9), index: 50, plan: era, signature })
    expectViolation(2, 'before it was on its disk')
  })

  test('detects a server that signs two plans for the same term and index, or forgets an entry that it signed', async () => {
    const world = await observedCluster()
    const a = world.actor(0)
    const { plan, base } = planIn(a)
    const entry = (acts: number) => ({ term: term(9), index: 50, base, plan: { ...plan, acts }, causes: [] })
    const hold = (accepted: ReturnType<typeof entry> | null): void =>
      recordWrite(a, { voting: { ...voting(9, null), accepted } })
    hold(entry(1))
    expect(violations).toEqual([])
    hold(entry(2))
    expectViolation(2, 'signed two plans at 9.50')
    clearViolations()
    hold(null)
    expectViolation(2, 'forgot the entry that it signed at 9.50')
  })
})

describe('the simulator’s check that a cluster has one leader and one plan', () => {
  const lead = (of: Actor, inTerm: number): Message => ({
    kind: 'lead',
    era: planIn(of).plan.era.slice(0, 8),
    term: term(inTerm),
    planIndex: 0,
    view: null,
  })

  test('detects a node that follows the leader of Raft term 8 after following the leader of term 9', async () => {
    const actor = (await observedCluster()).actor(0)
    const { replication } = actor.state
    Object.assign(replication, { leaderTerm: term(9) })
    oracles.settled(machineOf(actor))
    clearViolations()
    Object.assign(replication, { leaderTerm: term(8) })
    oracles.settled(machineOf(actor))
    expectViolation(3, 'follows a leader of term 8, after that of term 9')
  })

  test('detects a leader without a majority, and two leaders in one term', async () => {
    const world = await observedCluster()
    const [a, b] = [world.actor(0), world.actor(1)]
    for (const actor of world.actors) {
      const { genesis, certified } = diskOf(actor)
      recordWrite(actor, { genesis, certified, voting: { term: term(9), vote: a.id, accepted: null } })
    }
    clearViolations()
    recordSend(a, b, lead(a, 9))
    expect(violations).toEqual([])
    recordSend(b, a, lead(b, 9))
    expectViolation(3, 'term 9 has two leaders')
    clearViolations()
    recordSend(b, a, lead(b, 10))
    expectViolation(3, 'leads term 10 with the votes of nobody')
  })

  test('detects a node that reverts to an older plan', async () => {
    const world = await observedCluster()
    const a = world.actor(0)
    const certified = certify(world, { term: term(9), index: 50, plan: planIn(a).plan })
    recordWrite(a, { certified })
    expect(violations).toEqual([])
    recordWrite(a, { certified: planIn(a) })
    expectViolation(3, 'went back from plan 50')
  })

  test('reports a violation if two different plans are committed at one Raft index, or if a member disappears from the plan without a removal', async () => {
    const world = await observedCluster()
    const [a, b, c] = [world.actor(0), world.actor(1), world.actor(2)]
    const { plan } = planIn(a)
    recordWrite(a, { certified: certify(world, { term: term(9), index: 50, plan }) })
    expect(violations).toEqual([])
    const twin = certify(world, { term: term(9), index: 50, plan: { ...plan, acts: plan.acts + 5 } })
    recordWrite(b, { certified: twin })
    expect(violations.map(({ rule }) => rule)).toContain(3)
    clearViolations()
    const lost = certify(world, {
      term: term(9),
      index: 60,
      plan: { ...plan, members: plan.members.slice(1) },
    })
    recordWrite(c, { certified: lost })
    expectViolation(3, 'is lost between')
  })

  test('reports a violation if a node logs the event plan.conflict', async () => {
    const world = await observedCluster()
    oracles.logged(machineOf(world.actor(0)), 'plan.conflict', { message: 'two' })
    expectViolation(3, 'is in conflict')
  })
})

describe('the simulator’s datastore safety check', () => {
  const order = (actor: Actor, changes: Partial<Extract<DistributionSpec, { kind: 'etcd' }>>): void => {
    const { plan } = planIn(actor)
    const [member] = plan.members
    if (member === undefined) throw new Error('no member')
    oracles.ordered(machineOf(actor), {
      kind: 'distribution',
      spec: {
        kind: 'etcd',
        action: 'stop',
        epoch: 1,
        made: 1,
        genesis: plan.era,
        self: { id: actor.id, name: member.name, address: member.address },
        members: [],
        clusterId: null,
        gone: [],
        evict: [],
        secret: new Uint8Array(plan.voters.includes(actor.id) ? 32 : 0),
        ...changes,
      },
    })
  }

  test('detects a server that initialises the datastore without the disruption lock or without the other servers’ permission', async () => {
    const world = await observedCluster()
    world.until(() => planIn(world.actor(0)).plan.act !== null)
    const holder = world.actors.find(({ id }) => planIn(world.actor(0)).plan.act?.node === id)
    const other = world.actors.find((actor) => actor !== holder)
    if (holder === undefined || other === undefined) throw new Error('nobody holds the act')
    order(other, { action: 'initialise' })
    expect(violations).toEqual([])
    oracles.settled(machineOf(other))
    expectViolation(4, 'its plan does not say so')
    clearViolations()
    order(holder, { action: 'initialise' })
    expectViolation(4, 'with the permit of 1 only')
    clearViolations()
    const permit: Message = {
      kind: 'permit',
      era: planIn(holder).plan.era,
      act: 'initialise',
      attempt: planIn(holder).plan.act?.attempt ?? 0,
      nonce: `${holder.state.session}.1`,
      signature: new Uint8Array(),
    }
    recordSend(other, holder, permit)
    order(holder, { action: 'initialise' })
    expect(violations).toEqual([])
    setTime(20_000)
    order(holder, { action: 'initialise' })
    expectViolation(4, 'with the permit of 1 only')
  })

  test('reports a violation if a node runs the datastore although the plan does not list the node as a datastore member', async () => {
    const world = await observedCluster()
    const actor = world.actor(0)
    order(actor, { action: 'run' })
    // Only the last desired state in a batch counts.
    order(actor, { action: 'stop' })
    oracles.settled(machineOf(actor))
    expect(violations.map(({ rule }) => rule)).not.toContain(4)
    order(actor, { action: 'run' })
    oracles.settled(machineOf(actor))
    expectViolation(4, 'not a member of')
  })

  test('reports a violation if a server joins a datastore whose ID is in no plan', async () => {
    const world = await observedCluster()
    oracles.datastoreJoined(machineOf(world.actor(0)), { id: 'ds-stray' } as Datastore)
    expectViolation(4, 'which no plan records as done')
  })

  test('reports a violation if two plans of one cluster record different datastore IDs', async () => {
    const world = await observedCluster()
    const [a, b] = [world.actor(0), world.actor(1)]
    const { plan } = planIn(a)
    const done = (clusterId: string): Plan => ({ ...plan, datastore: { ...plan.datastore, clusterId } })
    recordWrite(a, { certified: certify(world, { term: term(9), index: 50, plan: done('ds-1') }) })
    expect(violations).toEqual([])
    recordWrite(b, { certified: certify(world, { term: term(9), index: 51, plan: done('ds-2') }) })
    expectViolation(4, 'two datastores are recorded as done')
  })

  test('reports a violation if the secret that only servers may hold is given to an agent or is missing on a server', async () => {
    const world = await formed({ count: 4, cluster: { distribution: 'etcd' } })
    const { voters } = planIn(world.actor(0)).plan
    const agent = world.actors.find(({ id }) => !voters.includes(id))
    const server = world.actors.find(({ id }) => voters.includes(id))
    if (agent === undefined || server === undefined) throw new Error('no agent')
    order(agent, {})
    order(server, {})
    expect(violations).toEqual([])
    order(agent, { secret: new Uint8Array(32) })
    expectViolation(9, "has the servers' secret")
    order(server, { action: 'run', secret: new Uint8Array() })
    expectViolation(9, "lacks the servers' secret")
  })
})

describe('the simulator’s check of nodes’ gossip records', () => {
  test('reports a violation if a node sends two records with one sequence number, or uses a number without first reserving it on disk', async () => {
    const world = await createWorld({ count: 2, expect: 9 })
    const [a, b] = [world.actor(0), world.actor(1)]
    const [message] = sent(a, 'records')
    const [signed] = message?.records ?? []
    if (message === undefined || signed === undefined) throw new Error('no record')
    recordSend(a, b, message)
    expect(violations).toEqual([])
    const twin = { ...signed, record: { ...signed.record, expect: 3 } }
    recordSend(a, b, { kind: 'records', records: [twin] })
    expectViolation(2, 'twice')
    clearViolations()
    recordSend(a, b, {
      kind: 'records',
      records: [{ ...signed, record: { ...signed.record, seq: 1_000_000 } }],
    })
    expectViolation(2, 'not reserved')
  })
})

describe('the simulator’s check that only one server is taken down at a time', () => {
  /** Returns a machine whose own plan gives it the disruption lock. */
  const withLock = (actor: Actor, kind: 'reboot' | 'upgrade', attempt: number) => {
    const certified = planIn(actor)
    const plan: Plan = { ...certified.plan, act: { kind, node: actor.id, attempt } }
    return machineOf(actor, { ...diskOf(actor), certified: { ...certified, plan } })
  }

  test('detects a server that reboots without holding the disruption lock, or while another server is rebooting', async () => {
    const world = await observedCluster()
    const [a, b] = [world.actor(0), world.actor(1)]
    const { era } = planIn(a).plan
    oracles.rebooted(withLock(a, 'upgrade', 1), 1)
    expectViolation(6, 'holds no lock for it')
    clearViolations()
    oracles.rebooted(withLock(a, 'reboot', 1), 1)
    expect(violations.map(({ message }) => message).join()).not.toMatch(/holds no lock|not back/)
    oracles.rebooted(withLock(b, 'reboot', 2), 2)
    expectViolation(6, `goes down while ${a.name} is not back`)
    recordWrite(a, { declined: { era, attempt: 1 } })
    expectViolation(6, 'releases lock 1 as unused after going down')
    oracles.rebooted(withLock(a, 'reboot', 1), 1)
    expectViolation(6, 'goes down for lock 1 after releasing it')
  })
})

describe('the simulator’s liveness check', () => {
  test('reports a violation if a server logs state.restored although its disk was never restored from a copy', async () => {
    const world = await observedCluster()
    oracles.logged(machineOf(world.actor(0)), 'state.restored', {})
    expectViolation(11, 'wrongly reports a copied disk')
  })
})

test('the simulator’s manifest check accepts a lease only if it dates from before the server left its plan’s term', async () => {
  const a = (await observedCluster()).actor(0)
  const machine = machineOf(a, { ...diskOf(a), certified: { ...planIn(a), term: term(11) } })
  machines.push(machine)
  for (const entered of [11, 12, 13]) {
    setTime(entered * 100)
    oracles.manifests.persisted(a.id, { ...diskOf(a), voting: { ...diskOf(a).voting, term: term(entered) } })
  }
  const order = { kind: 'k3s', planned: [], shouldFetch: true, due: [] } as const
  oracles.manifests.ordered(machine, { ...order, until: millis(1_200 + MANIFEST_LEASE_DURATION_MS) })
  expect(violations).toEqual([])
  oracles.manifests.ordered(machine, { ...order, until: millis(1_201 + MANIFEST_LEASE_DURATION_MS) })
  expectViolation(13, 'after it has left that term')
})
