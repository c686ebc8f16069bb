import { describe, expect, test } from 'vitest'
import {
  COMMAND_WINDOW_COMMITS,
  type Command,
  commandStatement,
  type IdempotencyKey,
  type SignedCommand,
} from '../../../src/core/plan/commands.ts'
import { durableSchema } from '../../../src/core/state.ts'
import { buildHistory, statusOf } from '../../../src/core/status/report.ts'
import { atLeast, defined } from '../../defined.ts'
import {
  type Actor,
  createWorld,
  followersOf,
  formed,
  leaderOf,
  planIn,
  runCommand,
  sendCommand,
  sent,
  type TestWorld,
} from '../harness.ts'

const run = (
  world: TestWorld,
  at: Actor,
  command: Command,
  operator: SignedCommand | null = null,
  once?: IdempotencyKey,
) => runCommand(world, at, command, { why: 'moving house', operator, ...(once && { once }) })

const agentOf = (world: TestWorld): Actor => {
  const { voters } = planIn(leaderOf(world)).plan
  return defined(world.actors.find(({ id, isOn }) => isOn && !voters.includes(id)))
}

async function fourMachines(
  cluster: object = {},
  off: (index: number) => boolean = () => false,
): Promise<TestWorld> {
  const world = await formed({ count: 4, expect: 4, cluster: { servers: 3, ...cluster }, off })
  world.pass(5_000)
  return world
}

describe('an operator’s command to change the cluster', () => {
  test('is recorded in the cluster history without any network tokens or Unicode text-direction characters', async () => {
    const world = await fourMachines()
    const server = defined(followersOf(world)[0])
    const token = `muster1${'a'.repeat(40)}`
    const given = { verb: 'demote', node: leaderOf(world).id } as const
    sendCommand(world, server, given, { who: 'a\u202Eb', why: `${token} is out` })
    world.pass(2_000)
    const by = { who: 'ab', why: '[secret] is out' }
    expect(buildHistory(server.state).findLast((line) => line.by !== null)).toMatchObject({ by })
    const asOnDisk = JSON.stringify(planIn(server).plan.history)
    expect(asOnDisk).not.toContain(token)
  })

  test('is forwarded from a follower to the leader, and the cluster history records who issued it, on which machine and why', async () => {
    const world = await fourMachines()
    const [follower] = atLeast(1, followersOf(world))
    const agent = agentOf(world)
    expect(run(world, follower, { verb: 'remove', node: agent.id })).toMatchObject({ ok: true })
    world.pass(1_000)
    const line = buildHistory(follower.state).at(-1)
    const where = planIn(follower).plan.members.find(({ id }) => id === follower.id)?.name
    expect(line).toMatchObject({
      cause: 'removed',
      node: agent.id,
      by: { who: 'root', where, why: 'moving house' },
    })
    expect(agent.state.blocked?.code).toBe('node.removed')
    expect(buildHistory(follower.state)[0]?.text).toBe(`formed as ${follower.state.genesisId?.slice(0, 12)}`)
    // The next daemon start must be able to parse the stored state.
    expect(durableSchema.parse(follower.disk)).toEqual(follower.disk)
  })

  test('is refused if it comes from an agent and is not signed with an operator key', async () => {
    const world = await fourMachines()
    const agent = agentOf(world)
    const leader = leaderOf(world)
    const command: Command = { verb: 'remove', node: agent.id }
    const answer = run(world, agent, command)
    expect(answer).toMatchObject({ ok: false, message: expect.stringContaining('is unsigned') })
    const { plan, index } = planIn(leader)
    for (const origin of [agent.id, leader.id]) {
      const ordered = { id: plan.era, command, origin, index, who: 'thief', why: null, operator: null }
      world.receive(leader, agent.id, { kind: 'command', era: plan.era, ordered })
    }
    expect(planIn(leader).index).toBe(index)
  })

  test('fails with "nothing was done" if the cluster has no leader', async () => {
    const world = await fourMachines()
    const [one, two] = atLeast(2, followersOf(world))
    const leader = leaderOf(world)
    for (const actor of [leader, two]) world.switchOff(actor)
    world.pass(10_000)
    const answer = run(world, one, {
      verb: 'config',
      settings: { admission: 'approve' },
      acceptDowntime: false,
    })
    expect(answer).toMatchObject({ ok: false })
    expect(answer.message).toContain('nothing was done')
  })

  test('is accepted from an agent only once, and only with a valid signature from an operator key', async () => {
    // Test keys are deterministic, so this node's key can also serve as the operator key.
    const { id } = (await createWorld({ count: 4, off: () => true })).actor(0)
    const world = await fourMachines({ operators: [id] })
    const { keys } = world.actor(0)
    const agent = agentOf(world)
    const { plan, index } = planIn(leaderOf(world))
    const command: Command = { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false }
    const sign = (at: number): SignedCommand => ({
      operator: keys.id,
      index: at,
      signature: keys.crypto.sign(commandStatement(plan.era, command, at)),
    })
    const other: Command = { ...command, settings: { admission: 'open' } }
    expect(run(world, agent, other, sign(index))).toMatchObject({ ok: false })
    expect(run(world, agent, command, sign(index + 50))).toMatchObject({ ok: false })
    expect(run(world, agent, command, sign(index))).toMatchObject({ ok: true })
    const after = planIn(leaderOf(world)).index
    expect(run(world, agent, command, sign(index))).toMatchObject({
      message: 'this command was already carried out',
    })
    expect(planIn(leaderOf(world)).index).toBe(after)
    const line = planIn(leaderOf(world)).plan.history.findLast(({ cause }) => cause === 'configured')
    expect(line?.by).toMatchObject({ who: `operator …${keys.id.slice(-8)}`, where: agent.id })
  })

  test('runs only once if it is sent to two servers with the same idempotency key', async () => {
    const world = await fourMachines()
    const [one, two] = atLeast(2, followersOf(world))
    const { index } = planIn(leaderOf(world))
    const once = { name: 'resource 7, generation 1', index }
    const close: Command = { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false }
    const open: Command = { ...close, settings: { admission: 'open' } }
    expect(run(world, one, close, null, once)).toMatchObject({ ok: true })
    // The command must also be deduplicated after a leader change.
    world.switchOff(leaderOf(world))
    world.pass(10_000)
    world.switchOn(world.actors.find(({ isOn }) => !isOn) ?? one)
    expect(run(world, one, open)).toMatchObject({ ok: true })
    expect(run(world, two, close, null, once)).toMatchObject({
      message: 'this command was already carried out',
    })
    expect(planIn(leaderOf(world)).plan.settings.admission).toBe('open')
    expect(run(world, two, close, null, { ...once, name: 'generation 2' })).toMatchObject({ ok: true })
    for (let i = 0; i <= COMMAND_WINDOW_COMMITS / 2; i++) {
      expect(run(world, two, open)).toMatchObject({ ok: true })
      expect(run(world, two, close)).toMatchObject({ ok: true })
    }
    expect(run(world, two, open, null, once)).toMatchObject({ ok: false, later: false })
  })

  test('fails with "no node is called …" if it names an unknown node', async () => {
    const world = await fourMachines()
    expect(run(world, leaderOf(world), { verb: 'remove', node: 'nobody' }).message).toContain(
      'no node is called',
    )
  })
})

describe('a new machine that an operator approves for the server role', () => {
  test('first joins as an agent that is eligible for promotion', async () => {
    const world = await formed({
      count: 4,
      expect: 3,
      cluster: { admission: 'approve' },
      off: (index) => index === 3,
    })
    const newcomer = world.actor(3)
    world.switchOn(newcomer)
    world.pass(10_000)
    const leader = leaderOf(world)
    const shown = statusOf(leader.state, world.now).nodes.find(({ id }) => id === newcomer.id)
    expect(shown?.role).toBe('pending')
    expect(run(world, leader, { verb: 'approve', node: 'host-3', as: 'server' })).toMatchObject({ ok: true })
    const member = planIn(leader).plan.members.find(({ id }) => id === newcomer.id)
    expect(member).toMatchObject({ role: 'agent', mayServe: true })
  })
})

describe('taking a node out of the cluster', () => {
  test('with `muster node revoke` is permanent, so the node cannot be approved again', async () => {
    const world = await formed({ count: 5, expect: 4, cluster: { servers: 3 }, off: (index) => index === 4 })
    world.pass(5_000)
    const agent = agentOf(world)
    const leader = leaderOf(world)
    expect(run(world, leader, { verb: 'revoke', node: agent.id })).toMatchObject({ ok: true })
    const { plan } = planIn(leader)
    expect(plan.settings.admission).toBe('approve')
    expect(plan.departed).toMatchObject([{ id: agent.id, why: 'revoked' }])
    expect(leader.effects).toContainEqual({ kind: 'block-peers', peers: [agent.id] })
    const open: Command = { verb: 'config', settings: { admission: 'open' }, acceptDowntime: false }
    expect(run(world, leader, open)).toMatchObject({ ok: false })
    expect(run(world, leader, { verb: 'approve', node: agent.id, as: 'agent' })).toMatchObject({ ok: false })
    world.switchOn(world.actor(4))
    world.pass(15_000)
    expect(planIn(leader).plan.members.map(({ id }) => id)).not.toContain(world.actor(4).id)
  })

  test('is refused if the node is one of three servers and another server has just become unreachable', async () => {
    const world = await fourMachines()
    const [unreachable, target] = atLeast(2, followersOf(world))
    world.switchOff(unreachable)
    world.pass(3_500)
    const answer = run(world, leaderOf(world), { verb: 'remove', node: target.id })
    expect(answer.message).toContain('cannot be taken out of service now')
  })

  test('is refused if no quorum would remain', async () => {
    const world = await fourMachines()
    const [unreachable, target] = atLeast(2, followersOf(world))
    world.switchOff(unreachable)
    world.pass(6_000)
    const answer = run(world, leaderOf(world), { verb: 'revoke', node: target.id })
    expect(answer).toMatchObject({ ok: false })
    expect(answer.message).toContain('cannot be taken out of service now')
    expect(sent(leaderOf(world), 'resign')).toEqual([])
  })

  test('with `muster node revoke` is refused if the node is one of only two servers, but succeeds after the node is demoted', async () => {
    const world = await formed({ count: 3 })
    const [third, second] = followersOf(world)
    const orders = [
      ['revoke', third],
      ['revoke', second],
      ['demote', second],
      ['revoke', second],
    ] as const
    const answers = orders.map(([verb, target]) => {
      const { ok } = run(world, leaderOf(world), { verb, node: target?.id ?? '' })
      world.pass(30_000)
      return ok
    })
    expect(answers).toEqual([true, false, true, true])
  })
})

describe('replacing a node', () => {
  test('gives the replacement machine the replaced node’s name, but a different mesh address', async () => {
    const world = await formed({
      count: 5,
      expect: 4,
      cluster: { servers: 3 },
      claim: (index) => (index === 4 ? { name: 'host-again' } : {}),
      off: (index) => index === 4,
    })
    world.pass(5_000)
    const old = agentOf(world)
    const leader = leaderOf(world)
    const before = planIn(leader).plan.members.find(({ id }) => id === old.id)
    world.switchOff(old)
    world.switchOn(world.actor(4))
    world.until(() => planIn(leader).plan.members.some(({ id }) => id === world.actor(4).id))
    expect(run(world, leader, { verb: 'replace', old: old.id, new: 'host-again' })).toMatchObject({
      ok: true,
    })
    world.until(() => planIn(leader).plan.members.some(({ name }) => name === before?.name))
    const after = planIn(leader).plan.members.find(({ name }) => name === before?.name)
    expect(after?.id).toBe(world.actor(4).id)
    expect(after?.address).not.toBe(before?.address)
  })
})

describe('a command that changes an immutable cluster setting', () => {
  test('fails with an error that names the setting', async () => {
    const world = await fourMachines()
    const command: Command = { verb: 'config', settings: { vpnCidr: '10.99.0.0/16' }, acceptDowntime: false }
    expect(run(world, leaderOf(world), command).message).toMatch(/vpnCidr cannot change/)
  })
})
