import { describe, expect, test } from 'vitest'
import { term } from '../../../src/core/base/ids.ts'
import { STATUS_RESEND_INTERVAL_MS } from '../../../src/core/base/timing.ts'
import { isProposed } from '../../../src/core/consensus/replication.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { tickMembership } from '../../../src/core/membership/server-replacement.ts'
import {
  cancelServerRemoval,
  endRemoval,
  leaveDatastore,
  removeMember,
} from '../../../src/core/plan/changes/membership.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import type { NextPlanBuilder, Plan, RemoveLock } from '../../../src/core/plan/plan.ts'
import { statusOf } from '../../../src/core/status/report.ts'
import { atLeast, defined } from '../../defined.ts'
import { copyOf } from '../detached-node.ts'
import {
  type Actor,
  followersOf,
  formed,
  isFormed,
  leaderOf,
  planIn,
  runCommand,
  sendCommand,
  sent,
  statusIn,
  type TestWorld,
} from '../harness.ts'
import { reconcile, running } from '../k3s-harness.ts'

const roleIn = (at: Actor, of: Actor): string | undefined =>
  planIn(at).plan.members.find(({ id }) => id === of.id)?.role
const roleOf = (world: TestWorld, of: Actor): string | undefined => roleIn(leaderOf(world), of)
const serversOf = (world: TestWorld): string[] => planIn(leaderOf(world)).plan.voters.map(String)
const agentsOf = (world: TestWorld): Actor[] =>
  world.actors.filter((actor) => actor.isOn && roleOf(world, actor) === 'agent')
const settle = (world: TestWorld): void => {
  world.until(() => isFormed(world) && world.actors.filter(({ isOn }) => isOn).every(isReady))
}
const isReady = (actor: Actor): boolean => actor.state.mesh.up && actor.state.meshed
const runOnLeader = (world: TestWorld, command: Command) => runCommand(world, leaderOf(world), command)

async function withTwoAgents(cluster: object = {}): Promise<TestWorld> {
  const world = await formed({
    count: 5,
    cluster: { servers: 3, promote: 'any', replaceAfterMs: 10_000, ...cluster },
  })
  settle(world)
  world.until(() => agentsOf(world).length === 2)
  world.pass(5_000)
  return world
}

describe('a server that has gone down', () => {
  test('is removed from the cluster once it has been unreachable for `replace_after`, and an agent is promoted in its place', async () => {
    const world = await withTwoAgents()
    const dead = world.actors.find((actor) => actor !== leaderOf(world) && roleOf(world, actor) === 'server')
    if (dead === undefined) throw new Error('no server')
    world.switchOff(dead)
    world.pass(8_000)
    expect(serversOf(world)).toContain(dead.id)
    world.until(() => !serversOf(world).includes(dead.id) && serversOf(world).length === 3)
    const { plan, chain } = planIn(leaderOf(world))
    expect(plan.departed).toMatchObject([{ id: dead.id, why: 'dead' }])
    expect(plan.members.map(({ id }) => id)).not.toContain(dead.id)
    expect(chain.length).toBeGreaterThan(0)
    // When the server returns, it learns of its removal and rejoins as an agent.
    world.switchOn(dead)
    world.until(() => roleOf(world, dead) === 'agent')
    world.until(() => statusOf(dead.state, world.now).self.stage === 'ready')
    const back = planIn(leaderOf(world)).plan
    expect(back.departed).toEqual([])
    const { name, address } = plan.departed[0] ?? {}
    expect(back.members.find(({ id }) => id === dead.id)).toMatchObject({ name, address, mayServe: true })
  })

  test('loses its eligibility for automatic promotion if it rejoins as an agent after being replaced twice', async () => {
    const world = await withTwoAgents({ promote: 'founders' })
    const lost = world.actors.find((actor) => actor !== leaderOf(world) && roleOf(world, actor) === 'server')
    if (lost === undefined) throw new Error('no server')
    for (const mayServe of [true, false]) {
      world.switchOff(lost)
      world.until(() => !serversOf(world).includes(lost.id))
      world.switchOn(lost)
      world.until(() => roleOf(world, lost) === 'agent')
      const member = planIn(leaderOf(world)).plan.members.find(({ id }) => id === lost.id)
      expect(member).toMatchObject({ mayServe })
      world.until(() => serversOf(world).length === 3)
      world.pass(5_000)
      if (mayServe) expect(runOnLeader(world, { verb: 'promote', node: lost.id })).toMatchObject({ ok: true })
      world.pass(5_000)
    }
  })

  test('is replaced by an agent that an operator approved as a server, in preference to other eligible agents', async () => {
    for (const chosen of [0, 1]) {
      // The two agents join after bootstrap, because initial members are always eligible for promotion.
      const world = await formed({
        count: 5,
        expect: 3,
        off: (i) => i > 2,
        cluster: { servers: 3, promote: 'any', replaceAfterMs: 10_000 },
      })
      for (const late of [3, 4]) world.switchOn(world.actor(late))
      settle(world)
      world.until(() => agentsOf(world).length === 2)
      world.pass(5_000)
      const spare = defined(agentsOf(world)[chosen])
      expect(runOnLeader(world, { verb: 'approve', node: spare.id, as: 'server' })).toMatchObject({
        ok: true,
      })
      const dead = world.actors.find(
        (actor) => actor !== leaderOf(world) && roleOf(world, actor) === 'server',
      )
      if (dead === undefined) throw new Error('no server')
      world.switchOff(dead)
      world.until(() => !serversOf(world).includes(dead.id) && serversOf(world).length === 3)
      expect(serversOf(world)).toContain(spare.id)
    }
  })

  test('cannot be replaced by an agent whose mesh is down', async () => {
    const world = await withTwoAgents()
    const agent = defined(agentsOf(world)[0])
    world.dispatch(agent, { kind: 'mesh', observed: { up: false, peers: [], problems: [] } })
    world.pass(5_000)
    const { plan } = planIn(leaderOf(world))
    const { name } = plan.members.find(({ id }) => id === agent.id) ?? { name: '' }
    expect(runOnLeader(world, { verb: 'promote', node: name })).toMatchObject({
      ok: false,
      message: expect.stringContaining('is not ready'),
    })
  })

  test('is not removed from the cluster if each of its repeated outages is shorter than `replace_after`', async () => {
    const world = await withTwoAgents()
    const [flapping] = world.actors.filter(
      (actor) => actor !== leaderOf(world) && roleOf(world, actor) === 'server',
    )
    if (flapping === undefined) throw new Error('no server')
    for (let i = 0; i < 6; i++) {
      world.switchOff(flapping)
      world.pass(7_000)
      world.switchOn(flapping)
      world.pass(6_000)
    }
    expect(serversOf(world)).toContain(flapping.id)
    expect(planIn(leaderOf(world)).plan.departed).toEqual([])
  })

  test('is not removed from the cluster if the remaining servers have no quorum', async () => {
    const two = await withTwoAgents()
    const gone = two.actors.filter((actor) => actor !== leaderOf(two) && roleOf(two, actor) === 'server')
    const before = planIn(leaderOf(two)).index
    for (const actor of gone) two.switchOff(actor)
    two.pass(60_000)
    const last = two.actors.find((actor) => actor.isOn && planIn(actor).plan.voters.includes(actor.id))
    expect(last === undefined ? 0 : planIn(last).index).toBe(before)
  })
})

describe('a cluster', () => {
  test('grows from one server to three by promoting one agent at a time', async () => {
    const world = await formed({
      count: 3,
      expect: 1,
      cluster: { servers: 3, promote: 'any' },
      off: (index) => index > 0,
    })
    const only = leaderOf(world)
    for (const actor of world.actors.slice(1)) world.switchOn(actor)
    world.until(() => serversOf(world).length === 3)
    const { chain, plan } = planIn(leaderOf(world))
    expect([...chain.map(({ voters }) => voters.length), plan.voters.length].slice(-2)).toEqual([2, 3])
    const first = sent(only, 'offer').find(({ causes }) => causes.some(({ what }) => what.kind === 'promote'))
    const second = world.actors.slice(1).flatMap((actor) => sent(actor, 'signed'))
    expect(first).toBeDefined()
    expect(second.some(({ index }) => index === first?.index)).toBe(true)
  })

  test('does not promote an agent to be its second server until the agent has signed the plan change', async () => {
    const world = await formed({
      count: 3,
      expect: 1,
      cluster: { servers: 3, promote: 'any' },
      off: (i) => i > 0,
    })
    const only = leaderOf(world)
    world.drop = (_from, _to, message) => message.kind === 'signed'
    for (const actor of world.actors.slice(1)) world.switchOn(actor)
    world.pass(60_000)
    expect(leaderOf(world)).toBe(only)
    expect(serversOf(world)).toEqual([only.id])
    world.drop = () => false
    world.until(() => serversOf(world).length === 3)
  })

  test('reconnects an agent to the leader after a network partition that interrupted the agent’s promotion to server', async () => {
    const world = await formed({ count: 2 })
    settle(world)
    const [only, agent] = [leaderOf(world), defined(agentsOf(world)[0])]
    world.drop = (_from, _to, message) => message.kind === 'signed'
    runOnLeader(world, { verb: 'promote', node: agent.id })
    world.isolate(agent)
    world.until(() => agent.state.replication.leader === null)
    expect(agent.disk?.voting.accepted?.plan.voters).toContain(agent.id)
    world.rejoin(agent)
    world.until(() => agent.state.replication.leader === only.id)
    expect(serversOf(world)).toEqual([only.id])
  })

  test('grows from one server to two even if the promoted agent has a higher Raft term than the leader', async () => {
    const world = await formed({
      count: 2,
      expect: 1,
      cluster: { servers: 3, promote: 'founders' },
      off: (i) => i > 0,
    })
    const only = leaderOf(world)
    const second = defined(world.actors.slice(1)[0])
    world.switchOn(second)
    world.until(() => planIn(only).plan.members.length === 2)
    const { durable } = second.state
    second.state.durable = { ...durable, voting: { ...durable.voting, term: term(7) } }
    expect(runOnLeader(world, { verb: 'promote', node: second.id })).toMatchObject({ ok: true })
    world.until(() => serversOf(world).length === 2)
    expect(leaderOf(world).state.durable.voting.term).toBeGreaterThan(7)
  })

  test('elects a new leader if the leader crashes while promoting an agent that has not yet learnt of the promotion', async () => {
    const world = await formed({ count: 4, cluster: { servers: 3 } })
    settle(world)
    const [promoted] = atLeast(1, agentsOf(world))
    const leader = leaderOf(world)
    world.pass(5_000)
    world.drop = (_from, to, message) =>
      message.kind === 'signed' || (message.kind === 'offer' && to === promoted)
    sendCommand(world, leader, { verb: 'promote', node: promoted.id }, { why: 'a test' })
    const voters = world.actors.filter((actor) => actor !== promoted && actor !== leader)
    const isSigned = ({ state }: Actor): boolean =>
      state.durable.voting.accepted?.plan.voters.includes(promoted.id) === true
    world.until(() => voters.every(isSigned))
    expect(isSigned(promoted)).toBe(false)
    world.switchOff(leader)
    world.drop = () => false
    world.until(() => roleIn(promoted, promoted) === 'server')
    expect(leaderOf(world)).not.toBe(leader)
  })

  test('keeps its leader when a server that was replaced while powered off comes back', async () => {
    const world = await withTwoAgents()
    const [offline, dead] = world.actors.filter(
      (actor) => actor !== leaderOf(world) && roleOf(world, actor) === 'server',
    )
    if (offline === undefined || dead === undefined) throw new Error('no servers')
    expect(runOnLeader(world, { verb: 'remove', node: dead.id }).ok).toBe(true)
    world.until(() => serversOf(world).length === 3 && !serversOf(world).includes(dead.id))
    world.switchOff(offline)
    world.until(() => !serversOf(world).includes(offline.id) && serversOf(world).length >= 2)
    const leader = leaderOf(world)
    world.switchOn(offline)
    world.pass(20_000)
    expect(leaderOf(world)).toBe(leader)
    expect(planIn(offline).index).toBe(planIn(leader).index)
    expect(roleOf(world, offline)).toBe('agent')
  })

  test('elects a new leader if an operator demotes the current leader to agent', async () => {
    const world = await withTwoAgents()
    const leader = leaderOf(world)
    expect(runOnLeader(world, { verb: 'demote', node: leader.id }).ok).toBe(true)
    world.until(() => sent(leader, 'resign').length > 0)
    world.until(() => isFormed(world) && roleOf(world, leader) === 'agent')
    expect(leaderOf(world)).not.toBe(leader)
    expect(planIn(leaderOf(world)).plan.secrets.map(({ node }) => node)).not.toContain(leader.id)
  })

  test('cancels a server’s demotion if other servers fail and the quorum needs that server', async () => {
    const world = await formed({ count: 5, cluster: { servers: 5 } })
    settle(world)
    const leader = leaderOf(world)
    const [demoted, ...others] = atLeast(
      1,
      world.actors.filter((actor) => actor !== leader),
    )
    // The other servers go down while the entry that takes the disruption lock is in flight.
    world.drop = (_from, _to, message) => message.kind === 'signed'
    sendCommand(world, leader, { verb: 'demote', node: demoted.id }, { why: 'a test' })
    for (const actor of others.slice(0, 2)) world.switchOff(actor)
    world.pass(6_000)
    world.drop = () => false
    world.until(() => planIn(demoted).plan.act?.kind === 'remove')
    expect(statusIn(world, demoted).self.stage).toBe('leaving')
    for (const { state } of others.slice(0, 2))
      expect(statusIn(world, demoted).waitingFor[0]).toContain(state.claim.name)
    world.pass(60_000)
    expect(planIn(demoted).plan.act?.kind).toBe('remove')
    world.until(() => planIn(demoted).plan.act === null)
    expect(roleOf(world, demoted)).toBe('server')
    expect(statusIn(world, demoted).self.stage).toBe('ready')
    for (const actor of others.slice(0, 2)) world.switchOn(actor)
    world.pass(10_000)
    expect(runOnLeader(world, { verb: 'demote', node: demoted.id }).ok).toBe(true)
    world.until(() => roleOf(world, demoted) === 'agent')
  })

  test.for([
    ['postpones', 'healthy again', true],
    ['refuses', 'unhealthy', false],
  ] as const)(
    '%s a removal if the last poll of etcd missed a needed member that now reports itself as %s',
    async ([, , healthy]) => {
      const world = await running({ count: 3, cluster: { servers: 3 } })
      const [missed, removed] = atLeast(2, followersOf(world))
      const members = planIn(missed).plan.members.map(({ id, name }) => ({
        name,
        voter: true,
        healthy: id !== missed.id,
      }))
      reconcile(world, (actor) => ({ members, healthy: actor !== missed || healthy }))
      world.pass(2 * STATUS_RESEND_INTERVAL_MS)
      expect(runOnLeader(world, { verb: 'remove', node: removed.id })).toMatchObject({
        message: expect.stringContaining('only 1 of 2 members of the datastore are healthy'),
        later: healthy,
      })
    },
  )

  test('completes the demotion of a server that failed to join etcd only while etcd is healthy', async () => {
    const world = await running({ count: 3, cluster: { servers: 3 } })
    world.until(() => leaderOf(world).state.heartbeats.view.datastore !== null)
    const { state, step } = copyOf(leaderOf(world), world.now)
    const certified = planIn(leaderOf(world))
    const node = certified.plan.voters.find((id) => id !== state.id) ?? expect.fail()
    const { datastore, acts } = certified.plan
    const plan: Plan = {
      ...certified.plan,
      act: { kind: 'remove', node, attempt: acts, why: 'demoted', successor: null },
      datastore: { ...datastore, members: datastore.members.filter((id) => id !== node), aborted: [node] },
    }
    state.durable = { ...state.durable, certified: { ...certified, plan } }
    const losesVote = (healthy: boolean): boolean => {
      Object.assign(state.heartbeats.view.datastore ?? expect.fail(), { healthy })
      state.membership.checkAt = world.now
      tickMembership(step())
      return isProposed(state, ({ kind }) => kind === 'left')
    }
    expect(losesVote(false)).toBe(false)
    expect(losesVote(true)).toBe(true)
  })

  test('refuses to demote a server just after an election if only one of the two remaining servers responds', async () => {
    const world = await formed({ count: 3, cluster: { servers: 3 } })
    settle(world)
    const before = leaderOf(world)
    const dead = defined(world.actors.find((actor) => actor !== before))
    world.switchOff(dead)
    world.pass(30_000)
    world.switchOff(before)
    world.switchOn(before)
    world.until(() => isFormed(world))
    const answer = runOnLeader(world, { verb: 'demote', node: before.id })
    expect(answer).toMatchObject({ ok: false })
    expect(answer.message).toContain('only 1 of 2 servers answer')
  })

  test('can cancel the pending removal of a demoted server, but not of a revoked server', async () => {
    const world = await formed({ count: 3, cluster: { servers: 3 } })
    const { plan } = planIn(leaderOf(world))
    const node = defined(plan.voters[0])
    const act = (why: RemoveLock['why']): Plan => ({
      ...plan,
      acts: 1,
      act: { kind: 'remove', node, attempt: 1, why, successor: null },
    })
    const next: NextPlanBuilder = (changes) => ({ ...plan, ...changes })
    expect(cancelServerRemoval(act('demoted'), node, 1, next)?.act).toBeNull()
    expect(cancelServerRemoval(act('revoked'), node, 1, next)).toBeNull()
    expect(cancelServerRemoval(act('demoted'), node, 2, next)).toBeNull()
  })

  test('lets a server keep voting on the plan if that server unexpectedly disappears from etcd’s member list', async () => {
    const world = await formed({ count: 3, cluster: { servers: 3 } })
    const { plan } = planIn(leaderOf(world))
    const [node, other] = atLeast(2, plan.voters)
    const datastore = { ...plan.datastore, members: [node, other] }
    const dropped: Plan = { ...plan, acts: 4, act: null, datastore }
    const next: NextPlanBuilder = (changes) => ({ ...dropped, ...changes })
    expect(leaveDatastore(dropped, node, 4, next)).toMatchObject({
      voters: plan.voters,
      datastore: { members: [other] },
    })
    // The change refers to an earlier datastore state, or another disruption lock is held.
    expect(leaveDatastore(dropped, node, 3, next)).toBeNull()
    const act = { kind: 'join', node: other, attempt: 4 } as const
    expect(leaveDatastore({ ...dropped, act }, node, 4, next)).toBeNull()
  })

  test('drops a revoked server from a rollout’s list of updated machines only when the server’s removal is complete', async () => {
    const world = await formed({ count: 3, cluster: { servers: 3 } })
    const { plan } = planIn(leaderOf(world))
    const member = defined(plan.members[0])
    const rollout: NonNullable<Plan['rollout']> = {
      kind: 'distribution',
      number: 1,
      state: 'running',
      reason: null,
      acceptDowntime: false,
      maxUnavailable: 1,
      before: { revision: 0, settings: defaultKubernetesSettings() },
      left: [],
      moved: [member.id],
      under: [],
      snapshot: null,
      rotates: false,
    }
    const act: RemoveLock = { kind: 'remove', node: member.id, attempt: 1, why: 'revoked', successor: null }
    const serving = { ...plan, rollout, act, datastore: { ...plan.datastore, members: [...plan.voters] } }
    const revoked = removeMember(serving, member, 'revoked', null)
    expect(revoked?.rollout?.moved).toEqual([member.id])
    const next: NextPlanBuilder = (changes) => ({ ...plan, ...changes })
    const out = { ...serving, ...revoked, datastore: plan.datastore }
    expect(endRemoval(out, member.id, 1, next)?.rollout?.moved).toEqual([])
  })
})
