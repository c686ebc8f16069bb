import { expect, it, onTestFinished, vi } from 'vitest'
import { addressMissing, noSpace } from '../../../../src/host/distribution/datastore-problems.ts'
import {
  ReconcileLoop,
  type ReconcileSteps,
} from '../../../../src/host/distribution/reconciler/reconcile-loop.ts'
import { BLOCKED_POLL_INTERVAL_MS, FAST_POLL_INTERVAL_MS } from '../../../../src/host/distribution/timing.ts'
import { k3sOrder } from '../k3s/fixtures.ts'

/** Starts a loop on a fake clock, and records the problems of each pass. */
function started(steps: Partial<ReconcileSteps>) {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  const reports: string[][] = []
  const loop: ReconcileLoop = new ReconcileLoop({
    directory: '/state',
    pollFastMs: FAST_POLL_INTERVAL_MS,
    begin: async () => undefined,
    reconcile: async () => 60_000,
    report: () => void reports.push(loop.problems.map(({ code }) => code)),
    ...steps,
  })
  onTestFinished(async () => {
    await loop.stop()
    vi.useRealTimers()
  })
  loop.apply(k3sOrder())
  return { loop, reports }
}

it('the reconciler starts its passes although the search for a running process has failed', async () => {
  const { reports } = started({ begin: () => Promise.reject(new Error('systemd does not answer')) })
  await vi.advanceTimersByTimeAsync(0)
  expect(reports).toEqual([[]])
})

it.each([
  ['a transient problem', addressMissing('10.86.0.1'), FAST_POLL_INTERVAL_MS],
  ['a problem that needs an operator', noSpace('full'), BLOCKED_POLL_INTERVAL_MS],
])('a pass that fails with %s is reported and repeated', async (_, error, delayMs) => {
  const { reports } = started({ reconcile: vi.fn().mockRejectedValueOnce(error).mockResolvedValue(60_000) })
  await vi.advanceTimersByTimeAsync(delayMs - 1)
  expect(reports).toEqual([[error.problem.code]])
  await vi.advanceTimersByTimeAsync(1)
  expect(reports).toEqual([[error.problem.code], []])
})

it('a pass ends without a problem before its irreversible step if the desired state has changed', async () => {
  const carriedOut: unknown[] = []
  const next = k3sOrder({ epoch: 2 })
  const { loop, reports } = started({
    async reconcile(order) {
      loop.apply(next)
      if (order !== null) loop.throwIfSuperseded(order)
      carriedOut.push(order)
      return 60_000
    },
  })
  await vi.advanceTimersByTimeAsync(10)
  expect([carriedOut, reports]).toEqual([[next], [[], []]])
})
