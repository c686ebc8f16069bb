import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { RoundTrips } from '../../../../../src/host/net/p2p/latency/round-trips.ts'

beforeEach(() => void vi.useFakeTimers({ fakeNodeBuiltins: true }))
afterEach(() => void vi.useRealTimers())

it('a failed ping leaves the round-trip time unknown, and is repeated after a minute', async () => {
  const ping = vi.fn(async () => undefined).mockRejectedValueOnce(new Error('the connection is closing'))
  const roundTrips = new RoundTrips(ping)
  const peer = {}

  for (let second = 0; second <= 60; second++) {
    expect(roundTrips.cachedRttMs(peer, performance.now())).toBeNull()
    await vi.advanceTimersByTimeAsync(1_000)
  }
  expect(ping).toHaveBeenCalledTimes(2)
  expect(roundTrips.cachedRttMs(peer, performance.now())).toBe(1)
})

it('waiting for a ping that gets no reply ends after 2 s, with an infinite round-trip time', async () => {
  const waiting = new RoundTrips(() => new Promise(() => undefined)).pingNow({})
  await vi.advanceTimersByTimeAsync(2_000)
  expect(await waiting).toBe(Number.POSITIVE_INFINITY)
})
