/** These tests fabricate the leader's plan and view. server-replacement.test.ts covers complete replacements. */
import { describe, expect, test } from 'vitest'
import { millis, type NodeId, nodeId } from '../../../src/core/base/ids.ts'
import { STATUS_RESEND_INTERVAL_MS, UNSAFE_REMOVAL_TIMEOUT_MS } from '../../../src/core/base/timing.ts'
import {
  deadServers,
  describeNextServerChange,
  pickNextLeader,
  promotionError,
  removalObstacle,
} from '../../../src/core/membership/server-replacement.ts'
import type { DepartedMember, Plan } from '../../../src/core/plan/plan.ts'
import type { DatastoreView } from '../../../src/core/protocol.ts'
import { atLeast, defined } from '../../defined.ts'
import { followersOf, formed, leaderOf, logged, patchPlan, planIn, sent } from '../harness.ts'
import { DEPARTED } from '../plan/full-plan.ts'

/** Returns three servers that their leader sees as healthy. */
async function setUp() {
  const world = await formed({ count: 3 })
  world.pass(STATUS_RESEND_INTERVAL_MS)
  const leader = leaderOf(world)
  const [server, other] = atLeast(2, followersOf(world))
  const { plan: bare } = planIn(leader)
  const datastore = { ...bare.datastore, epoch: 1, made: 1, clusterId: 'ds-1', members: bare.voters }
  const plan: Plan = { ...bare, datastore, settings: { ...bare.settings, distribution: 'etcd' } }
  const members = plan.members.map(({ name }) => ({ name, voter: true, healthy: true }))
  const nameOf = (id: NodeId): string => plan.members.find((member) => member.id === id)?.name ?? id
  const { state } = leader
  const view = (changes: Partial<DatastoreView> = {}): DatastoreView => ({
    version: null,
    healthy: true,
    members,
    ...changes,
  })
  state.heartbeats.view.datastore = view()
  /** Reports this datastore state from the server, which makes the leader re-evaluate the servers. */
  const reportDatastore = (reported: DatastoreView): void => {
    const facts = defined(state.heartbeats.statuses.get(server.id))
    state.heartbeats.statuses.set(server.id, { ...facts, datastore: reported })
    state.heartbeats.view.datastore = reported
    state.membership.checkAt = world.now
    world.dispatch(leader, { kind: 'timer' })
  }
  return { world, leader, state, server, other, plan, members, nameOf, view, look: reportDatastore }
}

const gone = (changes: Partial<DepartedMember> = {}): DepartedMember => ({ ...DEPARTED, ...changes })

describe('a server', () => {
  test('cannot be removed if it is the only server, the datastore is unhealthy, or another server is still joining the datastore', async () => {
    const { world, state, server, other, plan, members, nameOf, view } = await setUp()
    const error = (seen: Partial<DatastoreView>, changes: Partial<Plan> = {}): string | null => {
      state.heartbeats.view.datastore = view(seen)
      return removalObstacle(state, { ...plan, ...changes }, server.id, world.now)?.message ?? null
    }
    const learner = (id: NodeId) =>
      members.map((member) => (member.name === nameOf(id) ? { ...member, voter: false } : member))
    expect(error({})).toBeNull()
    expect(error({ healthy: false })).toBe('the datastore is not healthy')
    expect(error({ members: learner(other.id) })).toContain('still joining')
    expect(error({ members: learner(server.id) })).toBeNull()
    expect(error({}, { voters: [server.id] })).toBe('it is the only server')
  })

  test('is selected for replacement after being unreachable for `replace_after`, unless etcd reports it as healthy', async () => {
    const { world, state, server, plan, view } = await setUp()
    const dead = (replaceAfterMs: number): readonly NodeId[] => {
      const settings = { ...plan.settings, replaceAfterMs }
      return deadServers(state, { ...plan, settings }, world.now).map(({ id }) => id)
    }
    state.downtime.members.set(server.id, { since: millis(world.now - 1_000), seq: 0 })
    expect(dead(1_000)).toEqual([])
    state.heartbeats.view.datastore = view({ members: [] })
    expect(dead(1_001)).toEqual([])
    expect(dead(1_000)).toEqual([server.id])
    expect(dead(0)).toEqual([])
  })

  test('is selected for replacement once its datastore has been damaged for `replace_after`', async () => {
    const { world, state, server, plan, look: reportDatastore, view } = await setUp()
    const damaged = { version: null, healthy: false, members: [], damaged: true as const }
    reportDatastore(damaged)
    expect([...state.membership.damagedSince.keys()]).toEqual([server.id])
    const settings = { ...plan.settings, replaceAfterMs: 30_000 }
    state.heartbeats.view.datastore = view({ members: [] })
    const dead = (ms: number): readonly NodeId[] =>
      deadServers(state, { ...plan, settings }, millis(world.now + ms)).map(({ id }) => id)
    expect(dead(29_000)).toEqual([])
    expect(dead(30_000)).toEqual([server.id])
    reportDatastore(view())
    expect(state.membership.damagedSince.size).toBe(0)
  })

  test('cannot be added if the cluster already has seven servers or an existing server does not respond', async () => {
    const { world, state, server, plan } = await setUp()
    const error = (changes: Partial<Plan>): string | null =>
      promotionError(state, { ...plan, ...changes }, world.now)
    expect(error({})).toBeNull()
    const more = ['d', 'e', 'f', 'g'].map(nodeId)
    expect(error({ voters: [...plan.voters, ...more] })).toBe('there are 7 servers already')
    expect(error({ datastore: { ...plan.datastore, clusterId: null } })).toBe('there is no datastore yet')
    state.replication.ackedAt.delete(server.id)
    expect(error({})).toBe('only 2 of 3 servers answer')
  })

  test('is not chosen to take over leadership unless it meets the outgoing leader’s criteria for a successor', async () => {
    const { world, state, server, plan } = await setUp()
    const next = (suits: (id: NodeId) => boolean) => pickNextLeader(state, plan, world.now, suits)
    expect(next((id) => id === server.id)).toBe(server.id)
    expect(next(() => false)).toBeNull()
  })
})

describe('the leader', () => {
  test('plans to rejoin a server to etcd if that server has disappeared from etcd’s member list', async () => {
    const { world, leader, state, server, plan, nameOf } = await setUp()
    const step = { now: world.now, state, crypto: leader.keys.crypto, effects: [], dirty: false }
    state.membership.droppedSince.set(server.id, millis(world.now - 2 * STATUS_RESEND_INTERVAL_MS))
    expect(describeNextServerChange(step, plan)).toBe(`${nameOf(server.id)} to join the datastore again`)
    const members = plan.datastore.members.filter((id) => id !== server.id)
    const known = { ...plan, datastore: { ...plan.datastore, members } }
    expect(describeNextServerChange(step, known)).toBe('the servers to be complete again')
  })

  test('passes a removed machine’s name on to the replacement machine only if the replacement is an agent', async () => {
    const { world, leader, state, server, plan, nameOf } = await setUp()
    const step = { now: world.now, state, crypto: leader.keys.crypto, effects: [], dirty: false }
    const settings = { ...plan.settings, distribution: 'none' as const }
    const withSuccessor = { ...plan, settings, departed: [gone({ successor: server.id })] }
    expect(describeNextServerChange(step, withSuccessor)).toBeNull()
    const members = plan.members.map((member) =>
      member.id === server.id ? { ...member, role: 'agent' as const } : member,
    )
    expect(describeNextServerChange(step, { ...withSuccessor, members })).toBe(
      `${nameOf(server.id)} to get its old name back`,
    )
  })
})

describe('when managing the set of servers, the leader', () => {
  test('removes a revoked server only if the remaining reachable servers form a quorum', async () => {
    const { world, leader, state, server, other, plan, nameOf } = await setUp()
    const step = { now: world.now, state, crypto: leader.keys.crypto, effects: [], dirty: false }
    const departed = [gone({ id: server.id, name: nameOf(server.id), why: 'revoked' })]
    const members = plan.members.filter(({ id }) => id !== server.id)
    const revoked: Plan = { ...plan, members, departed }
    expect(describeNextServerChange(step, revoked)).toBe(`${nameOf(server.id)} to be removed`)
    state.replication.ackedAt.delete(other.id)
    expect(describeNextServerChange(step, revoked)).toBeNull()
  })

  test('delays replacing a dead server while another member is still joining the datastore', async () => {
    const { world, leader, state, server, other, plan, members, nameOf, view } = await setUp()
    const step = { now: world.now, state, crypto: leader.keys.crypto, effects: [], dirty: false }
    const settings = { ...plan.settings, replaceAfterMs: 1_000, servers: 1 as const }
    state.downtime.members.set(server.id, { since: millis(world.now - 1_000), seq: 0 })
    const seen = (ids: readonly NodeId[]) =>
      members
        .filter(({ name }) => name !== nameOf(server.id))
        .map((member) => ({
          ...member,
          voter: !ids.some((id) => nameOf(id) === member.name),
        }))
    state.heartbeats.view.datastore = view({ members: seen([]) })
    expect(describeNextServerChange(step, { ...plan, settings })).toBe(`${nameOf(server.id)} to be removed`)
    state.heartbeats.view.datastore = view({ members: seen([other.id]) })
    expect(describeNextServerChange(step, { ...plan, settings })).toBe('the servers to be complete again')
    // An unhealthy datastore may never recover, so the delayed replacement must not block other operations.
    state.heartbeats.view.datastore = view({ members: seen([]), healthy: false })
    expect(describeNextServerChange(step, { ...plan, settings })).toBeNull()
  })

  test('does not reuse a removed machine’s name while etcd or Kubernetes still lists that name', async () => {
    const { world, leader, state, server, plan, members, view } = await setUp()
    const step = { now: world.now, state, crypto: leader.keys.crypto, effects: [], dirty: false }
    const agents = plan.members.map((member) =>
      member.id === server.id ? { ...member, role: 'agent' as const } : member,
    )
    const isNameReused = (changes: Partial<DepartedMember>, of: Partial<Plan> = {}): boolean =>
      describeNextServerChange(step, {
        ...plan,
        members: agents,
        departed: [gone({ successor: server.id, ...changes })],
        ...of,
      })?.includes('old name') === true
    const first = defined(members[0])
    expect(isNameReused({})).toBe(true)
    expect(isNameReused({ name: first.name })).toBe(false)
    expect(isNameReused({}, { voters: [...plan.voters, nodeId('gone')] })).toBe(false)
    const k3s = { ...plan.settings, distribution: 'k3s' as const }
    const { distribution } = state
    for (const [facts, isFree] of [
      [{ ready: false, nodes: [] }, false],
      [{ ready: true, nodes: [{ name: 'host-9' }] }, false],
      [{ ready: true, nodes: [] }, true],
    ] as const) {
      state.distribution = { ...distribution, ...facts } as typeof distribution
      expect(isNameReused({}, { settings: k3s })).toBe(isFree)
    }
    state.heartbeats.view.datastore = view({ members: [] })
    expect(isNameReused({ name: first.name })).toBe(false)
    state.heartbeats.view.datastore = view({ members: [...members, { ...first, name: 'host-9' }] })
    expect(isNameReused({})).toBe(false)
  })

  test('concludes that etcd has dropped a reachable server if the server is missing from etcd’s member list, unless the list is empty', async () => {
    const { world, leader, state, server, plan, members, nameOf, view } = await setUp()
    patchPlan(leader, { datastore: plan.datastore, settings: plan.settings })
    const facts = defined(state.heartbeats.statuses.get(server.id))
    state.heartbeats.statuses.set(server.id, { ...facts, datastore: view({ healthy: false }) })
    const isDropped = (seen: DatastoreView['members']): boolean => {
      state.heartbeats.view.datastore = view({ members: seen })
      state.membership.checkAt = world.now
      world.dispatch(leader, { kind: 'timer' })
      return state.membership.droppedSince.has(server.id)
    }
    const others = members.filter(({ name }) => name !== nameOf(server.id))
    expect([isDropped([]), isDropped(members), isDropped(others)]).toEqual([false, false, true])
    state.lastSeen.delete(server.id)
    expect(isDropped(others)).toBe(false)
  })
})

describe('a leader', () => {
  test('cancels a server’s demotion if the quorum has come to depend on that server and the server is a reachable, healthy etcd voter', async () => {
    const {
      world,
      leader,
      state,
      server,
      other,
      plan,
      members,
      nameOf,
      view,
      look: reportDatastore,
    } = await setUp()
    const act = { kind: 'remove', node: server.id, attempt: 1, why: 'demoted', successor: null } as const
    patchPlan(leader, { acts: 1, act, datastore: plan.datastore })
    state.replication.ackedAt.delete(other.id)
    const stays = (seen: Partial<DatastoreView>): boolean => {
      const since = millis(world.now - UNSAFE_REMOVAL_TIMEOUT_MS)
      state.membership.removal = { lockId: 1, since, wasListed: true, unsafeSince: since }
      reportDatastore(view(seen))
      return logged(leader, 'server.stays').length > 0
    }
    const as = (changes: object) =>
      members.map((member) => (member.name === nameOf(server.id) ? { ...member, ...changes } : member))
    expect(stays({ healthy: false })).toBe(false)
    expect(stays({ members: as({ voter: false }) })).toBe(false)
    expect(stays({ members: as({ healthy: false }) })).toBe(false)
    const heard = state.lastSeen.get(server.id) ?? world.now
    state.lastSeen.delete(server.id)
    expect(stays({})).toBe(false)
    state.lastSeen.set(server.id, heard)
    expect(stays({})).toBe(true)
  })

  test('hands leadership to a server in etcd if the leader is outside etcd and etcd still lists a server that has left the cluster', async () => {
    const handsOver = async ({
      isRecovered = true,
      isListed = true,
      isNameTaken = false,
    } = {}): Promise<boolean> => {
      const { leader, state, server, other, plan, members, view, look: reportDatastore } = await setUp()
      const [first = { name: '', voter: true, healthy: true }] = members
      const datastore = { ...plan.datastore, members: [server.id, other.id] }
      const name = isNameTaken ? first.name : 'host-9'
      patchPlan(leader, { settings: plan.settings, datastore, departed: [gone({ name })] })
      if (isRecovered) state.genesisId = planIn(leader).base
      reportDatastore(view({ members: isListed ? [...members, { ...first, name: 'host-9' }] : members }))
      const successor = sent(leader, 'resign').at(-1)?.successor ?? null
      return successor === server.id || successor === other.id
    }
    expect(await handsOver()).toBe(true)
    expect(await handsOver({ isRecovered: false })).toBe(true)
    expect(await handsOver({ isListed: false })).toBe(false)
    expect(await handsOver({ isNameTaken: true })).toBe(false)
  })

  test('hands over leadership if a server must be removed from the datastore and the leader itself is not a datastore member', async () => {
    const { leader, server, other, plan, view, look: reportDatastore } = await setUp()
    const act = { kind: 'remove', node: server.id, attempt: 1, why: 'demoted', successor: null } as const
    const members = [server.id, other.id]
    patchPlan(leader, { acts: 1, act, settings: plan.settings, datastore: { ...plan.datastore, members } })
    reportDatastore(view())
    expect(sent(leader, 'resign').at(-1)?.successor).toBe(other.id)
  })

  test('records a demoted server as having left etcd only after seeing the server disappear from etcd’s member list', async () => {
    const { world, leader, state, server, plan, members, nameOf, view, look: reportDatastore } = await setUp()
    const act = { kind: 'remove', node: server.id, attempt: 1, why: 'demoted', successor: null } as const
    patchPlan(leader, { acts: 1, act, datastore: plan.datastore })
    const without = view({ members: members.filter(({ name }) => name !== nameOf(server.id)) })
    const isOut = (wasListed: boolean, ago = 0): boolean => {
      const since = millis(world.now - ago)
      state.membership.removal = { lockId: 1, since, wasListed, unsafeSince: null }
      reportDatastore(without)
      const causes = sent(leader, 'offer').flatMap((offer) => offer.causes)
      return causes.some(({ what }) => what.kind === 'datastore-left')
    }
    expect(isOut(false)).toBe(false)
    expect(isOut(true)).toBe(true)
  })
})
