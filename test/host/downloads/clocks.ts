/** Controls single clocks for the running test. Unlike fake timers, these leave sockets and programs working. */
import { syncBuiltinESMExports } from 'node:module'
import timers from 'node:timers/promises'
import { onTestFinished, vi } from 'vitest'

/** Returns a function that moves the monotonic clock forward. The clock keeps running. */
export function skippableClock(): (ms: number) => void {
  const now = performance.now.bind(performance)
  let skippedMs = 0
  const spy = vi.spyOn(performance, 'now').mockImplementation(() => now() + skippedMs)
  onTestFinished(() => spy.mockRestore())
  return (ms) => {
    skippedMs += ms
  }
}

/** Makes each sleep of `node:timers/promises` `factor` times shorter, and returns the list of the requested delays. */
export function shortenSleeps(factor = 100): number[] {
  const sleep = timers.setTimeout
  const delays: number[] = []
  const spy = vi.spyOn(timers, 'setTimeout').mockImplementation((ms = 0, value, options) => {
    delays.push(ms)
    return sleep(ms / factor, value, options)
  })
  syncBuiltinESMExports()
  onTestFinished(() => {
    spy.mockRestore()
    syncBuiltinESMExports()
  })
  return delays
}

/** Returns a function that expires each running `AbortSignal.timeout` of this duration, which never expires by itself. */
export function manualTimeouts(durationMs: number): () => void {
  const timeout = AbortSignal.timeout.bind(AbortSignal)
  const running: AbortController[] = []
  const spy = vi.spyOn(AbortSignal, 'timeout').mockImplementation((ms) => {
    if (ms !== durationMs) return timeout(ms)
    const controller = new AbortController()
    running.push(controller)
    return controller.signal
  })
  onTestFinished(() => spy.mockRestore())
  return () => {
    for (const controller of running.splice(0))
      controller.abort(new DOMException('timed out', 'TimeoutError'))
  }
}
