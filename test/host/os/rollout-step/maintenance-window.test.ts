import { expect, onTestFinished, test, vi } from 'vitest'
import {
  isWindowOpen,
  observeMaintenanceWindow,
} from '../../../../src/host/os/rollout-step/maintenance-window.ts'

test.for([
  ['02:00-05:00', 'open', '02:00', true],
  ['02:00-05:00', 'open', '04:59', true],
  ['02:00-05:00', 'closed', '05:00', false],
  ['02:00-05:00', 'closed', '01:59', false],
  ['22:30-05:00', 'open', '23:00', true],
  ['22:30-05:00', 'open', '04:59', true],
  ['22:30-05:00', 'closed', '12:00', false],
  ['24:00-05:00', 'malformed, and therefore closed', '03:00', false],
  ['nights', 'malformed, and therefore closed', '03:00', false],
] as const)('the maintenance window "%s" is %s at %s', ([window, , time, open]) => {
  expect(isWindowOpen(window, time)).toBe(open)
})

const orderWith = (window: string | null, kind: 'stage' | 'rest' = 'stage') => ({
  number: 1,
  target: null,
  window,
  step: { kind },
})

function useEnvironment(name: string, value: string): void {
  vi.stubEnv(name, value)
  onTestFinished(() => void vi.unstubAllEnvs())
}

/** Returns a window from an hour ago until two hours from now, in UTC. */
function windowAroundNow(): string {
  const hour = (offset: number) => String((new Date().getUTCHours() + 24 + offset) % 24).padStart(2, '0')
  return `${hour(-1)}:00-${hour(2)}:00`
}

test('maintenance is always allowed if no window is configured', async () => {
  expect(await observeMaintenanceWindow(orderWith(null))).toEqual({ isInWindow: true })
})

test('the window closes when the time zone changes, and the machine reports its local time and zone', async () => {
  useEnvironment('TZ', 'UTC0')
  expect(await observeMaintenanceWindow(orderWith(windowAroundNow()))).toEqual({ isInWindow: true })
  useEnvironment('TZ', 'JST-9')
  expect(await observeMaintenanceWindow(orderWith(windowAroundNow()))).toEqual({
    isInWindow: false,
    localTime: expect.stringMatching(/^\d\d:\d\d JST \(UTC\+09:00\)$/),
  })
})

test('a machine that the rollout does not wait for reports no local time', async () => {
  useEnvironment('TZ', 'JST-9')
  expect(await observeMaintenanceWindow(orderWith(windowAroundNow(), 'rest'))).toEqual({ isInWindow: false })
})

test('the window stays closed if the local time is unknown', async () => {
  useEnvironment('TZ', 'GMT0')
  useEnvironment('PATH', '/nonexistent')
  expect(await observeMaintenanceWindow(orderWith(windowAroundNow()))).toEqual({
    isInWindow: false,
    localTime: 'unknown, because `date` fails',
  })
})
