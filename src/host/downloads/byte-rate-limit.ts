/** Limits the bandwidth of file transfers. */
import { setTimeout as sleep } from 'node:timers/promises'
import { RateLimit } from '../base/rate-limit.ts'

const BURST_S = 0.5

export class ByteRateLimit {
  readonly #budget: RateLimit | null

  constructor(perSecond: number | null) {
    this.#budget =
      perSecond === null ? null : new RateLimit(perSecond, perSecond * BURST_S, performance.now())
  }

  async spend(bytes: number): Promise<void> {
    const debtMs = this.#budget?.spend(bytes, performance.now()) ?? 0
    if (debtMs > 0) await sleep(debtMs)
  }
}
