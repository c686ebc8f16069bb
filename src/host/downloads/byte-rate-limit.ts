/** Limits the bandwidth of file transfers. */
import { setTimeout as sleep } from 'node:timers/promises'
import { RateLimit } from '../base/rate-limit.ts'

const BURST_DURATION_S = 0.5

export class ByteRateLimit {
  readonly #budget: RateLimit | null

  constructor(bytesPerSecond: number | null) {
    this.#budget =
      bytesPerSecond === null
        ? null
        : new RateLimit(bytesPerSecond, bytesPerSecond * BURST_DURATION_S, performance.now())
  }

  async spend(bytes: number): Promise<void> {
    const delayMs = this.#budget?.spend(bytes, performance.now()) ?? 0
    if (delayMs > 0) await sleep(delayMs)
  }
}
