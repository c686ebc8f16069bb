import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { startAdaptivePolling } from '../../../../../src/host/net/p2p/dialling/adaptive-polling.ts'

beforeEach(() => {
  vi.useFakeTimers()
})
afterEach(() => {
  vi.useRealTimers()
})

it('the timer for dialling peers fires often while there are peers to dial, and rarely when there are none', () => {
  let hasWork = true
  let count = 0
  const during = (ms: number): number => {
    const before = count
    vi.advanceTimersByTime(ms)
    return count - before
  }
  const rounds = startAdaptivePolling(
    () => {
      count += 1
      return hasWork
    },
    100,
    10_000,
  )
  expect(during(1_000)).toBe(10)
  hasWork = false
  expect(during(30_000)).toBeLessThanOrEqual(4)
  rounds.wake()
  vi.advanceTimersByTime(60)
  rounds.wake()
  expect(during(60)).toBe(1)
  rounds.stop()
  rounds.wake()
  expect(during(60_000)).toBe(0)
})
