/**
 * Estimates the CPU time of relaying a datagram: the thread's, divided by an interval's datagrams, as the
 * kernel updates it only some 250 times a second. Pure.
 */

/** Dozens of the kernel's updates. */
const LOOK_MS = 100
/** With fewer, the daemon's other work dominates. */
const DATAGRAMS_MIN = 100
/** A slow machine's; other work inflates the estimate. */
const PRICE_MAX_MS = 0.2
const PRICE_AT_FIRST_MS = 0.02
const WEIGHT = 1 / 8

export class CpuCost {
  readonly #spentMs: () => number
  #ms = PRICE_AT_FIRST_MS
  #datagrams = 0
  #lookedAt = Number.NEGATIVE_INFINITY
  #spentAtLook = 0

  constructor(spentMs: () => number) {
    this.#spentMs = spentMs
  }

  next(now: number): number {
    if (now - this.#lookedAt >= LOOK_MS) this.#look(now)
    this.#datagrams += 1
    return this.#ms
  }

  #look(now: number): void {
    const spentMs = this.#spentMs()
    if (this.#datagrams >= DATAGRAMS_MIN && now - this.#lookedAt < 2 * LOOK_MS) {
      const seen = Math.min((spentMs - this.#spentAtLook) / this.#datagrams, PRICE_MAX_MS)
      this.#ms += (seen - this.#ms) * WEIGHT
    }
    this.#datagrams = 0
    this.#lookedAt = now
    this.#spentAtLook = spentMs
  }
}
