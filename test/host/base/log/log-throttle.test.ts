import { expect, it } from 'vitest'
import { LogThrottle } from '../../../../src/host/base/log/log-throttle.ts'

it('log throttling lets through one message per minute about each subject, independently of other subjects', () => {
  const throttle = new LogThrottle()
  expect([0, 1, 59_999, 60_000].map((now) => throttle.mayLog('a', now))).toEqual([true, false, false, true])
  expect(throttle.mayLog('b', 60_001)).toBe(true)
  for (let i = 0; i < 5_000; i++) throttle.mayLog(`stranger ${i}`, 60_002)
  expect(throttle.mayLog('a', 60_003)).toBe(true)
})
