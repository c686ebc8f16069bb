/** Measures round-trip times on demand with pings, and caches them. */
import { setTimeout as sleep } from 'node:timers/promises'

/** The number of round-trip samples to keep. The smallest sample is reported, because busy machines answer late. */
const SAMPLES_MAX = 4
/** The ping interval until the measured round-trip times are stable. */
const SOON_MS = 5_000
/** The ping interval once the round-trip times are stable, when only a routing change would alter them. */
const STABLE_MS = 5 * 60_000
const UNANSWERED_MS = 60_000

const ANSWER_MS = 2_000

interface Samples {
  readonly samples: number[]
  told: number | null
  nextAt: number
  awaited: Promise<void> | null
}

export class RoundTrips<Target extends object> {
  readonly #ping: (target: Target) => Promise<void>
  readonly #known = new WeakMap<Target, Samples>()

  constructor(ping: (target: Target) => Promise<void>) {
    this.#ping = ping
  }

  /** Returns the cached round-trip time in ms (at least 1, null at first), and refreshes it in the background. */
  of(target: Target, now: number): number | null {
    const known = this.#knownOf(target, now)
    if (now >= known.nextAt) void this.#measured(target, known)
    return known.told
  }

  /** Pings the target, and returns its shortest recent round-trip time in ms, or Infinity if it has never replied. */
  async pingNow(target: Target): Promise<number> {
    const known = this.#knownOf(target, performance.now())
    await Promise.race([this.#measured(target, known), sleep(ANSWER_MS, undefined, { ref: false })])
    return Math.min(...known.samples)
  }

  #knownOf(target: Target, now: number): Samples {
    const known = this.#known.get(target) ?? { samples: [], told: null, nextAt: now, awaited: null }
    this.#known.set(target, known)
    return known
  }

  async #measured(target: Target, known: Samples): Promise<void> {
    const begunAt = performance.now()
    known.awaited ??= this.#ping(target)
      .then(
        () => addSample(known, begunAt, performance.now()),
        // If the ping fails, record no sample and retry later. The connection may be closing, or a firewall may drop
        // mesh traffic.
        () => {
          known.nextAt = performance.now() + UNANSWERED_MS
        },
      )
      .finally(() => {
        known.awaited = null
      })
    await known.awaited
  }
}

function addSample(known: Samples, begunAt: number, now: number): void {
  const sample = Math.max(1, Math.round(now - begunAt))
  known.samples.push(sample)
  if (known.samples.length > SAMPLES_MAX) known.samples.shift()
  const shortest = Math.min(...known.samples)
  // Ignore small changes in the round-trip time. Otherwise jitter would keep changing the reported value (`told`), and
  // with it the status output and the timeouts for this peer.
  if (known.told === null || differs(shortest, known.told)) known.told = shortest
  const isSettled = known.samples.length === SAMPLES_MAX && !differs(sample, known.told)
  known.nextAt = now + (isSettled ? STABLE_MS : SOON_MS)
}

const differs = (one: number, other: number): boolean => Math.abs(one - other) > Math.max(other / 2, 5)
