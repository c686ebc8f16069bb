import { expect, test } from 'vitest'
import type { Command } from '../../../src/core/plan/commands.ts'
import { memberOf, nameOf } from '../../../src/core/plan/plan.ts'
import { followersOf, leaderOf, planIn, sendCommand, statusIn } from '../harness.ts'
import { orderOf, reconcile, reconcileUntil, running } from '../k3s-harness.ts'

/** Three servers, one of them dead, and a powered-off machine with the dead server's host name. */
async function withDeadServer(count = 4) {
  const world = await running({ count, expect: 3, off: (index) => index >= 3 })
  const [leader, replacement] = [leaderOf(world), world.actor(3)]
  const [dead] = followersOf(world)
  if (dead === undefined) throw new Error('no follower')
  const { name } = dead.claim
  Object.assign(replacement.claim, { name })
  world.switchOff(dead)
  world.pass(15_000)
  reconcile(world)
  world.pass(1_000)
  const send = (command: Command) => {
    sendCommand(world, leader, command)
    world.pass(1_000)
    return leader.effects.findLast(({ kind }) => kind === 'answer')
  }
  const members = leader.state.distribution.members.filter((member) => member.name !== name)
  /** Finishes the removal, except that Kubernetes still lists the old Node. */
  const leaveDatastore = (): void => {
    const facts = { members, nodes: [{ name, ready: false, version: null }] }
    reconcileUntil(
      world,
      () => planIn(leader).plan.act === null,
      () => facts,
    )
    world.pass(5_000)
  }
  return { world, leader, replacement, name, send, leaveDatastore }
}

test('a machine that replaces a dead server starts Kubernetes only after taking over that server’s name, and is then promoted to server', async () => {
  const { world, leader, replacement, name, send, leaveDatastore } = await withDeadServer()
  const promote = () => send({ verb: 'promote', node: name })
  expect(send({ verb: 'remove', node: name })).toMatchObject({ ok: true })
  world.switchOn(replacement)
  world.until(() => replacement.state.durable.agentSecret !== null)
  expect(planIn(leader).plan.act?.kind).toBe('remove')
  expect(orderOf(replacement).action).toBe('stop')
  expect(promote()).toMatchObject({ ok: false, later: true })

  leaveDatastore()
  expect(orderOf(replacement).action).toBe('stop')
  expect(JSON.stringify(statusIn(world, replacement).waitingFor)).toContain(`the old Node ${name}`)
  expect(promote()).toMatchObject({ ok: false, later: true })

  reconcile(world)
  world.until(() => orderOf(replacement).action === 'run')
  expect(orderOf(replacement).self.name).toBe(name)
  expect(promote()).toMatchObject({ later: true, message: expect.stringContaining('is not ready') })

  reconcile(world)
  world.pass(15_000)
  expect(promote()).toMatchObject({ ok: true })
  expect(memberOf(planIn(leader).plan, replacement.id)).toMatchObject({ name, role: 'server' })
})

test('`muster node promote` is temporarily refused for an agent that is waiting to take over a removed server’s name', async () => {
  const { world, leader, replacement, name, send, leaveDatastore } = await withDeadServer()
  world.switchOn(replacement)
  reconcileUntil(world, () => replacement.state.distribution.ready)
  expect(send({ verb: 'remove', node: name })).toMatchObject({ ok: true })
  leaveDatastore()
  expect(orderOf(replacement).action).toBe('run')
  const temporary = nameOf(planIn(leader).plan, replacement.id)
  expect(send({ verb: 'promote', node: temporary })).toMatchObject({
    later: true,
    message: expect.stringMatching(`^${temporary} .* renamed to ${name},`),
  })
})

test('agents keep their node names when a server with the same host name is removed', async () => {
  const { world, leader, replacement, name, send, leaveDatastore } = await withDeadServer(5)
  const agents = [replacement, world.actor(4)]
  for (const agent of agents) {
    Object.assign(agent.claim, { name })
    world.switchOn(agent)
  }
  reconcileUntil(world, () => agents.every(({ state }) => state.distribution.ready))
  const names = () => agents.map(({ id }) => nameOf(planIn(leader).plan, id))
  const before = names()
  expect(send({ verb: 'remove', node: name })).toMatchObject({ ok: true })
  leaveDatastore()
  reconcile(world)
  world.pass(15_000)
  expect(names()).toEqual(before)
  expect(send({ verb: 'promote', node: replacement.id })).toMatchObject({ ok: true })
})
