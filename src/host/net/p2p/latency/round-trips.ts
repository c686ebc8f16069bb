/** Measures round-trip times on demand with pings, and caches them. */
import { setTimeout as sleep } from 'node:timers/promises'

/** The number of round-trip samples to keep. The smallest sample is reported, because busy machines answer late. */
const SAMPLES_MAX = 4
/** The ping interval until the measured round-trip times are stable. */
const INITIAL_PING_INTERVAL_MS = 5_000
/** The ping interval once the round-trip times are stable, when only a routing change would alter them. */
const STABLE_PING_INTERVAL_MS = 5 * 60_000
const FAILED_PING_DELAY_MS = 60_000

const PING_TIMEOUT_MS = 2_000

interface RttState {
  readonly samples: number[]
  reportedMs: number | null
  nextPingAt: number
  pendingPing: Promise<void> | null
}

export class RoundTrips<Target extends object> {
  readonly #ping: (target: Target) => Promise<void>
  readonly #states = new WeakMap<Target, RttState>()

  constructor(ping: (target: Target) => Promise<void>) {
    this.#ping = ping
  }

  /** Returns the cached round-trip time in ms (at least 1, null at first), and refreshes it in the background. */
  cachedRttMs(target: Target, now: number): number | null {
    const state = this.#stateOf(target, now)
    if (now >= state.nextPingAt) void this.#measure(target, state)
    return state.reportedMs
  }

  /** Pings the target, and returns its shortest recent round-trip time in ms, or Infinity if it has never replied. */
  async pingNow(target: Target): Promise<number> {
    const state = this.#stateOf(target, performance.now())
    await Promise.race([this.#measure(target, state), sleep(PING_TIMEOUT_MS, undefined, { ref: false })])
    return Math.min(...state.samples)
  }

  #stateOf(target: Target, now: number): RttState {
    const state = this.#states.get(target) ?? {
      samples: [],
      reportedMs: null,
      nextPingAt: now,
      pendingPing: null,
    }
    this.#states.set(target, state)
    return state
  }

  async #measure(target: Target, state: RttState): Promise<void> {
    const startedAt = performance.now()
    state.pendingPing ??= this.#ping(target)
      .then(
        () => addSample(state, startedAt, performance.now()),
        // If the ping fails, record no sample and retry later. The connection may be closing, or a firewall may drop
        // mesh traffic.
        () => {
          state.nextPingAt = performance.now() + FAILED_PING_DELAY_MS
        },
      )
      .finally(() => {
        state.pendingPing = null
      })
    await state.pendingPing
  }
}

function addSample(state: RttState, startedAt: number, now: number): void {
  const sample = Math.max(1, Math.round(now - startedAt))
  state.samples.push(sample)
  if (state.samples.length > SAMPLES_MAX) state.samples.shift()

  const shortest = Math.min(...state.samples)
  // Ignore small changes in the round-trip time. Otherwise jitter would keep changing the reported value, and with it
  // the status output and the timeouts for this peer.
  if (state.reportedMs === null || differsSignificantly(shortest, state.reportedMs)) {
    state.reportedMs = shortest
  }

  const isSettled = state.samples.length === SAMPLES_MAX && !differsSignificantly(sample, state.reportedMs)
  state.nextPingAt = now + (isSettled ? STABLE_PING_INTERVAL_MS : INITIAL_PING_INTERVAL_MS)
}

const differsSignificantly = (sampleMs: number, referenceMs: number): boolean =>
  Math.abs(sampleMs - referenceMs) > Math.max(referenceMs / 2, 5)
