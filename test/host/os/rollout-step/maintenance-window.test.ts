import { expect, test } from 'vitest'
import { isWindowOpen } from '../../../../src/host/os/rollout-step/maintenance-window.ts'

const at = (hour: number, minute: number): Date => new Date(2026, 0, 15, hour, minute)

test.for([
  ['02:00-05:00', 'open at 02:00', 2, 0, true],
  ['02:00-05:00', 'open at 04:59', 4, 59, true],
  ['02:00-05:00', 'closed at 05:00', 5, 0, false],
  ['02:00-05:00', 'closed at 01:59', 1, 59, false],
  ['22:30-05:00', 'open at 23:00', 23, 0, true],
  ['22:30-05:00', 'open at 04:59', 4, 59, true],
  ['22:30-05:00', 'closed at 12:00', 12, 0, false],
  ['24:00-05:00', 'treated as closed because it is not a valid time range', 3, 0, false],
  ['nights', 'treated as closed because it is not a valid time range', 3, 0, false],
] as const)('the maintenance window "%s" is %s', ([window, , hour, minute, open]) => {
  expect(isWindowOpen(window, at(hour, minute))).toBe(open)
})

test('maintenance is always allowed if no window is configured', () => {
  expect(isWindowOpen(null, at(12, 0))).toBe(true)
})
