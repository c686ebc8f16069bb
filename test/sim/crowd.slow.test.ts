import { describe, expect, test } from 'vitest'
import { runSchedule } from '../../sim/engine/run-schedule.ts'
import { scheduleOf } from '../../sim/engine/scenario.ts'

const COUNT = 100

describe('a large simulated cluster', () => {
  test('stays within a per-machine budget of messages and plan changes while many machines join the first three', async () => {
    const machines = Array.from({ length: COUNT }, (_, i) => (i < 3 ? {} : { startAt: 2_000 + i * 20 }))
    const network = { behindEvery: 4 }
    const scenario = scheduleOf({
      expect: 3,
      machines,
      distribution: 'none',
      network,
      calmAt: 2_000 + COUNT * 20,
    })
    const result = await runSchedule({ ...scenario, cluster: { ...scenario.cluster, maxNodes: 2 * COUNT } })
    expect(result.violation).toBeNull()
    expect(result.readyAt).not.toBeNull()
    expect(result.counts.get('joining nodes')).toBe(COUNT - 3)
    expect(result.counts.get('failed relay requests')).toBeGreaterThan(0)
    expect(result.counts.get('messages beyond the budget')).toBeUndefined()
    // Each member counts every plan. Without batched joins, the count would be ten times as high.
    expect(result.counts.get('plans certified')).toBeLessThan(40 * COUNT)
    expect(result.counts.get('messages')).toBeLessThan(1_200 * COUNT)
  })

  test('admits all nodes even if servers limit concurrent connections from non-members', async () => {
    const machines = Array.from({ length: COUNT }, (_, i) => (i < 3 ? {} : { startAt: 2_000 }))
    const network = { strangersMax: 15 }
    const scenario = scheduleOf({ expect: 3, machines, distribution: 'none', network, calmAt: 3_000 })
    const result = await runSchedule({ ...scenario, cluster: { ...scenario.cluster, maxNodes: 2 * COUNT } })
    expect(result.violation).toBeNull()
    expect(result.readyAt).not.toBeNull()
    expect(result.counts.get('connections refused')).toBeGreaterThan(0)
  })
})
