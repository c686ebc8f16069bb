/** Measures round trips with pings, if asked. */
import { setTimeout as sleep } from 'node:timers/promises'

/** Busy machines answer late, so the shortest counts. */
const KEPT = 4
/** While samples differ. */
const SOON_MS = 5_000
/** Then only a router or provider changes something. */
const REST_MS = 5 * 60_000
const UNANSWERED_MS = 60_000

const ANSWER_MS = 2_000

interface Samples {
  readonly samples: number[]
  told: number | null
  nextAt: number
  awaited: Promise<void> | null
}

export class RoundTrips<Way extends object> {
  readonly #ping: (way: Way) => Promise<void>
  readonly #known = new WeakMap<Way, Samples>()

  constructor(ping: (way: Way) => Promise<void>) {
    this.#ping = ping
  }

  /** At least 1. Starts a measurement when due, so ask again. */
  of(way: Way, now: number): number | null {
    const known = this.#knownOf(way, now)
    if (now >= known.nextAt) void this.#measured(way, known)
    return known.told
  }

  /** @returns the shortest of the last few; infinite if none came in time */
  async look(way: Way): Promise<number> {
    const known = this.#knownOf(way, performance.now())
    await Promise.race([this.#measured(way, known), sleep(ANSWER_MS, undefined, { ref: false })])
    return Math.min(...known.samples)
  }

  #knownOf(way: Way, now: number): Samples {
    const known = this.#known.get(way) ?? { samples: [], told: null, nextAt: now, awaited: null }
    this.#known.set(way, known)
    return known
  }

  async #measured(way: Way, known: Samples): Promise<void> {
    const begunAt = performance.now()
    known.awaited ??= this.#ping(way)
      .then(
        () => note(known, begunAt, performance.now()),
        // The connection closes, or a firewall drops the mesh's packets.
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

function note(known: Samples, begunAt: number, now: number): void {
  const sample = Math.max(1, Math.round(now - begunAt))
  known.samples.push(sample)
  if (known.samples.length > KEPT) known.samples.shift()
  const shortest = Math.min(...known.samples)
  // Ignores jitter, for people and timers.
  if (known.told === null || differs(shortest, known.told)) known.told = shortest
  const isSettled = known.samples.length === KEPT && !differs(sample, known.told)
  known.nextAt = now + (isSettled ? REST_MS : SOON_MS)
}

const differs = (one: number, other: number): boolean => Math.abs(one - other) > Math.max(other / 2, 5)
