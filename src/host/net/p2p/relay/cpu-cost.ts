/**
 * Estimates the CPU time of relaying one datagram by averaging the thread's CPU time over an interval. A single
 * datagram cannot be timed, because the kernel updates CPU time only about 250 times a second.
 */

/** The interval for sampling CPU usage. It is long enough to span dozens of the kernel's CPU time updates. */
const SAMPLE_INTERVAL_MS = 100
/**
 * The minimum number of relayed datagrams needed to estimate the CPU time per datagram. With fewer, the daemon's other
 * work would dominate the measurement.
 */
const DATAGRAMS_MIN = 100
/**
 * The cap on the estimated CPU time for relaying one datagram, set to the real cost on a slow machine. The estimate is
 * based on the whole thread's CPU time, so unrelated work could otherwise inflate it without limit.
 */
const DATAGRAM_CPU_TIME_MAX_MS = 0.2
const INITIAL_DATAGRAM_CPU_TIME_MS = 0.02
const SMOOTHING_WEIGHT = 1 / 8

export class CpuCost {
  readonly #readCpuMs: () => number
  #costMs = INITIAL_DATAGRAM_CPU_TIME_MS
  #datagramCount = 0
  #sampledAt = Number.NEGATIVE_INFINITY
  #cpuMsAtSample = 0

  constructor(readCpuMs: () => number) {
    this.#readCpuMs = readCpuMs
  }

  /** Counts one datagram, and returns its estimated CPU time in milliseconds. */
  recordDatagram(now: number): number {
    if (now - this.#sampledAt >= SAMPLE_INTERVAL_MS) this.#sample(now)
    this.#datagramCount += 1
    return this.#costMs
  }

  #sample(now: number): void {
    const cpuMs = this.#readCpuMs()
    if (this.#datagramCount >= DATAGRAMS_MIN && now - this.#sampledAt < 2 * SAMPLE_INTERVAL_MS) {
      const sampledCostMs = Math.min(
        (cpuMs - this.#cpuMsAtSample) / this.#datagramCount,
        DATAGRAM_CPU_TIME_MAX_MS,
      )
      this.#costMs += (sampledCostMs - this.#costMs) * SMOOTHING_WEIGHT
    }

    this.#datagramCount = 0
    this.#sampledAt = now
    this.#cpuMsAtSample = cpuMs
  }
}
