import { expect, test } from 'vitest'
import { isWindowOpen } from '../../../../src/host/os/rollout-step/maintenance-window.ts'

const at = (hour: number, minute: number): Date => new Date(2026, 0, 15, hour, minute)

test.for([
  ['02:00-05:00', 2, 0, true],
  ['02:00-05:00', 4, 59, true],
  ['02:00-05:00', 5, 0, false],
  ['02:00-05:00', 1, 59, false],
  ['22:30-05:00', 23, 0, true],
  ['22:30-05:00', 4, 59, true],
  ['22:30-05:00', 12, 0, false],
  ['24:00-05:00', 3, 0, false],
  ['nights', 3, 0, false],
] as const)(
  'a maintenance window is open from its start until just before its end, and never if it is invalid (window: %s, hour: %i, minute: %i, open: %s)',
  ([window, hour, minute, open]) => {
    expect(isWindowOpen(window, at(hour, minute))).toBe(open)
  },
)

test('maintenance is always allowed if no window is configured', () => {
  expect(isWindowOpen(null, at(12, 0))).toBe(true)
})
