/** The source of time for features. Tests and simulations replace it. */
import { setTimeout as sleep } from 'node:timers/promises'

export interface Clock {
  /** The wall-clock time in milliseconds since 1970. It can jump, and differs between machines. */
  now(): number
  /** Milliseconds since an arbitrary start. Use this for durations. */
  monotonic(): number
  /** Waits for `ms` milliseconds. Rejects if the signal aborts. */
  sleep(ms: number, signal?: AbortSignal): Promise<void>
}

export const SYSTEM_CLOCK: Clock = {
  now: () => Date.now(),
  monotonic: () => performance.now(),
  sleep: (ms, signal) => sleep(ms, undefined, { signal }),
}
