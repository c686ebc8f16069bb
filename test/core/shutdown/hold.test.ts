import { describe, expect, test } from 'vitest'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import type { ShutdownHold } from '../../../src/core/shutdown/request.ts'
import { formed, leaderOf, planIn, sent, type TestWorld } from '../harness.ts'
import { agentsOf, configure, reconcile, reconcileUntil, running, serversOf } from '../k3s-harness.ts'

function hold(world: TestWorld, hold: ShutdownHold): void {
  for (const actor of world.actors) if (actor.isOn) world.dispatch(actor, { kind: 'shutdown', hold })
}
const planOf = (world: TestWorld) => planIn(leaderOf(world)).plan

describe('during a cluster shutdown or restart', () => {
  test('the leader does not replace an unreachable server, and restarts the replacement timeout when the shutdown or restart ends', async () => {
    const world = await formed({ count: 4, cluster: { servers: 3, promote: 'any', replaceAfterMs: 20_000 } })
    world.pass(5_000)
    const off = serversOf(world).find((actor) => actor !== leaderOf(world)) ?? expect.fail('there are three')
    hold(world, 'returning')
    world.switchOff(off)
    world.pass(60_000)
    hold(world, null)
    world.pass(15_000)
    expect(planOf(world).voters).toContain(off.id)
    world.until(() => !planOf(world).voters.includes(off.id))
  })

  test('the leader does not probe unreachable machines for failover', async () => {
    const world = await running(
      { count: 4, cluster: { failoverAfterMs: 6_000 } },
      defaultKubernetesSettings(),
    )
    const probes = (): number => sent(leaderOf(world), 'probe').length
    const before = probes()
    hold(world, 'going')
    world.switchOff(agentsOf(world)[0] ?? expect.fail('one is an agent'))
    world.pass(90_000)
    expect(probes()).toBe(before)
    hold(world, null)
    world.until(() => probes() > before)
  })

  test('a new rollout updates no machine, and proceeds automatically once the shutdown or restart is over', async () => {
    const world = await running({ count: 3 })
    const { acts } = planOf(world)
    hold(world, 'going')
    configure(world, { version: 'v1.30.1+k3s1' })
    for (let seconds = 0; seconds < 30; seconds += 1) {
      reconcile(world)
      world.pass(1_000)
    }
    expect(planOf(world)).toMatchObject({ acts, rollout: { state: 'running' } })
    hold(world, null)
    reconcileUntil(world, () => planOf(world).acts === acts + 3)
  })
})
