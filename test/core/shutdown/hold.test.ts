import { describe, expect, test } from 'vitest'
import { plainKubernetes } from '../../../src/core/kubernetes/settings.ts'
import type { ShutdownHold } from '../../../src/core/shutdown/order.ts'
import { type Cast, formed, leaderOf, planIn, sent } from '../harness.ts'
import { agentsOf, configure, running, serversOf, work, workUntil } from '../k3s-harness.ts'

function hold(stage: Cast, hold: ShutdownHold): void {
  for (const actor of stage.actors) if (actor.isOn) stage.tell(actor, { kind: 'shutdown', hold })
}
const planOf = (stage: Cast) => planIn(leaderOf(stage)).plan

describe('during a cluster shutdown or restart', () => {
  test('an unreachable server is not replaced, and gets its full grace period afterwards', async () => {
    const stage = await formed({ count: 4, cluster: { servers: 3, promote: 'any', replaceAfterMs: 20_000 } })
    stage.pass(5_000)
    const off = serversOf(stage).find((actor) => actor !== leaderOf(stage)) ?? expect.fail('there are three')
    hold(stage, 'returning')
    stage.switchOff(off)
    stage.pass(60_000)
    hold(stage, null)
    stage.pass(15_000)
    expect(planOf(stage).voters).toContain(off.id)
    stage.until(() => !planOf(stage).voters.includes(off.id))
  })

  test('no failover probes are sent', async () => {
    const stage = await running({ count: 4, cluster: { failoverAfterMs: 6_000 } }, plainKubernetes())
    const probes = (): number => sent(leaderOf(stage), 'probe').length
    const before = probes()
    hold(stage, 'going')
    stage.switchOff(agentsOf(stage)[0] ?? expect.fail('one is an agent'))
    stage.pass(90_000)
    expect(probes()).toBe(before)
    hold(stage, null)
    stage.until(() => probes() > before)
  })

  test('a rollout starts no step, and continues automatically afterwards', async () => {
    const stage = await running({ count: 3 })
    const { acts } = planOf(stage)
    hold(stage, 'going')
    configure(stage, { version: 'v1.30.1+k3s1' })
    for (let seconds = 0; seconds < 30; seconds += 1) {
      work(stage)
      stage.pass(1_000)
    }
    expect(planOf(stage)).toMatchObject({ acts, rollout: { state: 'running' } })
    hold(stage, null)
    workUntil(stage, () => planOf(stage).acts === acts + 3)
  })
})
