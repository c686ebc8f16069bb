import { expect, test } from 'vitest'
import { UPGRADE_ERROR_GRACE_MS } from '../../../src/core/base/timing.ts'
import { distributionStatus } from '../../../src/core/datastore/distribution.ts'
import { spaceAlarm } from '../../../src/host/distribution/datastore-problems.ts'
import { type Actor, planIn, statusIn } from '../harness.ts'
import { agentsOf, configure, factsOf, reconcileUntil, running } from '../k3s-harness.ts'

const NEW = 'v1.31.0+k3s1'

test('a rollout counts an agent as updated only when its k3s is ready and runs the requested version', async () => {
  const world = await running({ count: 4, cluster: { servers: 3 } })
  const [agent] = agentsOf(world)
  if (agent === undefined) throw new Error('no agent')
  configure(world, { version: NEW })
  const rollout = () => planIn(world.actor(0)).plan.rollout
  for (const changes of [{ ready: false }, { version: 'v1.30.0+k3s1' }]) {
    const isLate = (actor: typeof agent) => (actor === agent ? changes : {})
    reconcileUntil(world, () => rollout()?.under.includes(agent.id) === true, isLate)
    let rounds = 0
    reconcileUntil(world, () => ++rounds > 100, isLate)
    expect(rollout()?.under).toEqual([agent.id])
  }
  reconcileUntil(world, () => rollout()?.state === 'done')
})

test('a machine reports k3s problems of severity "error" as a reason to halt a rollout, but not those of severity "warning"', async () => {
  const world = await running({ count: 1 })
  const server = world.actor(0)
  const reasonFor = (severity: 'warning' | 'error'): string | null => {
    const problems = [{ code: 'k3s.not-ready' as const, severity, message: 'something is odd', hint: 'look' }]
    world.dispatch(server, { kind: 'distribution', observed: factsOf(world, server, { problems }) })
    return distributionStatus(server.state)?.problem ?? null
  }
  expect([reasonFor('warning'), reasonFor('error')]).toEqual([null, 'something is odd'])
})

test('a k3s rollout completes even though every machine reports the datastore as unhealthy for lack of space', async () => {
  const world = await running({ count: 4, cluster: { servers: 3 } })
  const agents = agentsOf(world)
  const isSlow = (actor: Actor): boolean =>
    world.now < since + 2 * UPGRADE_ERROR_GRACE_MS && !agents.includes(actor)
  const full = (actor: Actor) => ({
    ...(agents.includes(actor) ? {} : { problems: [spaceAlarm('k3s')] }),
    ...(isSlow(actor) ? { prepared: null } : {}),
  })
  const since = world.now
  reconcileUntil(
    world,
    () => world.actors.every((actor) => !statusIn(world, actor).distribution.healthy),
    full,
  )
  configure(world, { version: NEW })
  const state = () => planIn(world.actor(0)).plan.rollout?.state
  reconcileUntil(world, () => state() !== 'running', full)
  expect(state()).toBe('done')
})
