import { expect, test } from 'vitest'
import { memberOf } from '../../../src/core/plan/plan.ts'
import { defined } from '../../defined.ts'
import { type Actor, leaderOf, planIn, runCommand } from '../harness.ts'
import { agentsOf, factsOf, reconcileUntil, running, serversOf } from '../k3s-harness.ts'

test('the replacement of a server is promoted only after it has taken over the name', async () => {
  const world = await running({ count: 4 })
  world.pass(5_000)
  const leader = leaderOf(world)
  const old = defined(serversOf(world).find((server) => server !== leader))
  const successor = defined(agentsOf(world)[0])
  const { name } = old.claim
  const member = () => memberOf(planIn(leader).plan, successor.id)
  let nodes = [{ name, ready: true, version: null }]
  const observe = (actor: Actor) => ({
    nodes,
    members: factsOf(world, actor).members.filter((each) => each.name !== name),
  })

  const answer = runCommand(world, leader, { verb: 'replace', old: old.id, new: successor.id })
  expect(answer).toMatchObject({ ok: true })
  reconcileUntil(world, () => memberOf(planIn(leader).plan, old.id) === undefined, observe)
  const removedAt = world.now
  reconcileUntil(world, () => world.now - removedAt >= 10_000, observe)
  expect(member()?.role).toBe('agent')

  nodes = []
  reconcileUntil(world, () => member()?.role === 'server', observe)
  expect(member()?.name).toBe(name)
})
