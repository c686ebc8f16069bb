import { expect, test, vi } from 'vitest'
import { runSchedule } from '../../sim/engine/run-schedule.ts'
import { scheduleOf } from '../../sim/engine/scenario.ts'
import { createTrace } from '../../sim/engine/trace.ts'
import type { Trace } from '../../sim/engine/world.ts'

const POLICY = {
  canary: 0,
  maxUnavailable: 1,
  acceptDowntime: true,
  healthDeadlineMs: 120_000,
  snapshot: false,
  window: null,
}

test('a simulated machine, like the daemon, handles no event while it passes an order to its OS slots', async () => {
  const steps: string[] = []
  const trace: Trace = {
    ...createTrace(() => {}, { everything: false, showsReceived: false }),
    event: ({ os }, { kind }) => {
      steps.push(kind)
      if (os === null || vi.isMockFunction(os.order)) return
      const { order } = os
      vi.spyOn(os, 'order').mockImplementation((given) => {
        steps.push('begin')
        order(given)
        steps.push('end')
      })
    },
  }
  const upgrade = { kind: 'upgrade', at: 20_000, machine: 0, image: 'good-1', policy: POLICY } as const
  await runSchedule(
    scheduleOf({ expect: 1, machines: [{}], hasSlots: true, calmAt: 30_000, faults: [upgrade] }),
    trace,
  )

  const afterBegin = steps.filter((_, i) => steps[i - 1] === 'begin')
  expect(new Set(afterBegin)).toEqual(new Set(['end']))
})
