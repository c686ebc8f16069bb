/**
 * Estimates the CPU time of relaying one datagram by averaging the thread's CPU time over an interval. A single
 * datagram cannot be timed, because the kernel updates CPU time only about 250 times a second.
 */

/** The interval for sampling CPU usage. It is long enough to span dozens of the kernel's CPU time updates. */
const SAMPLE_MS = 100
/**
 * The minimum number of relayed datagrams needed to estimate the CPU time per datagram. With fewer, the daemon's other
 * work would dominate the measurement.
 */
const DATAGRAMS_MIN = 100
/**
 * The cap on the estimated CPU time for relaying one datagram, set to the real cost on a slow machine. The estimate is
 * based on the whole thread's CPU time, so unrelated work could otherwise inflate it without limit.
 */
const COST_MAX_MS = 0.2
const INITIAL_COST_MS = 0.02
const WEIGHT = 1 / 8

export class CpuCost {
  readonly #spentMs: () => number
  #ms = INITIAL_COST_MS
  #datagrams = 0
  #sampledAt = Number.NEGATIVE_INFINITY
  #spentAtSample = 0

  constructor(spentMs: () => number) {
    this.#spentMs = spentMs
  }

  next(now: number): number {
    if (now - this.#sampledAt >= SAMPLE_MS) this.#sample(now)
    this.#datagrams += 1
    return this.#ms
  }

  #sample(now: number): void {
    const spentMs = this.#spentMs()
    if (this.#datagrams >= DATAGRAMS_MIN && now - this.#sampledAt < 2 * SAMPLE_MS) {
      const seen = Math.min((spentMs - this.#spentAtSample) / this.#datagrams, COST_MAX_MS)
      this.#ms += (seen - this.#ms) * WEIGHT
    }
    this.#datagrams = 0
    this.#sampledAt = now
    this.#spentAtSample = spentMs
  }
}
