import { expect, test } from 'vitest'
import { memberOf } from '../../../src/core/plan/plan.ts'
import { defined } from '../../defined.ts'
import { type Actor, leaderOf, planIn, runCommand, statusIn } from '../harness.ts'
import { agentsOf, factsOf, reconcileUntil, running, serversOf } from '../k3s-harness.ts'

test('the replacement of a server is promoted only after it has taken over the name, and a long wait is reported', async () => {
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
  const problemsOn = (actor: Actor) => statusIn(world, actor).problems
  const stuckName = expect.objectContaining({
    code: `name.not-freed.${successor.claim.name}`,
    hint: expect.stringContaining(`kubectl get node ${name}`),
  })
  expect(problemsOn(leader)).not.toContainEqual(stuckName)

  world.pass(2 * 60_000)
  expect(member()?.role).toBe('agent')
  for (const actor of [leader, successor]) {
    expect(problemsOn(actor)).toContainEqual(stuckName)
    expect(problemsOn(actor)).toContainEqual(expect.objectContaining({ code: 'servers.two' }))
  }

  nodes = []
  reconcileUntil(world, () => member()?.role === 'server', observe)
  expect(member()?.name).toBe(name)
  expect(problemsOn(leader)).not.toContainEqual(stuckName)
})
