/** Decides when the direct path to a peer moves to a better network, without doing any I/O. */
import { backOffMs } from '../../../../core/base/back-off.ts'
import { betterEndpoints, findLan, type Lan } from './lans.ts'

/** How long a better endpoint must answer every probe. Each recent move doubles the time, to avoid a loose cable. */
const HOLD_DOWN_MIN_MS = 20_000
const HOLD_DOWN_MAX_MS = 320_000
const MOVE_HISTORY_TTL_MS = 600_000
/** A change of path counts only after this time, because packets in flight can still reverse it. */
const SETTLE_DELAY_MS = 5_000
/** After so many unanswered probes, a network that has never worked is probed only at the regular polls. */
const FAST_PROBES_MAX = 15
/** The drain times of the attempts of one move. The first attempt does not interrupt traffic. */
const DRAIN_DURATIONS_MS = [0, 250, 500, 1_000]

export interface Move {
  readonly endpoint: string
  /** How long to wait, with traffic stopped, for the packets on the old path to arrive. */
  readonly drainMs: number
}

export class PreferredPath {
  /** The endpoints to probe, best first. */
  betterEndpoints: readonly string[] = []
  /** The endpoint in use, if the path has left a better network that it has used before. */
  degradedEndpoint: string | null = null
  /** The last situation in which the path was on the best working network. A pulled cable leaves no other trace. */
  #best: {
    readonly used: string
    readonly candidates: readonly string[]
    readonly lans: readonly Lan[]
  } | null = null
  #degradedSince: number | null = null
  #betterSeenAt = Number.NEGATIVE_INFINITY
  #answering: { readonly endpoint: string; readonly since: number } | null = null
  #unansweredProbes = 0
  #moveAttempts = 0
  #recentMoves = 0
  #movedAt = 0

  /** Whether WireGuard must be polled often, to probe a better endpoint or to confirm a change. */
  get isUnsettled(): boolean {
    const isUnconfirmed = this.#degradedSince !== null && this.degradedEndpoint === null
    const mayAnswerSoon = this.degradedEndpoint !== null || this.#unansweredProbes < FAST_PROBES_MAX
    return (this.betterEndpoints.length > 0 && mayAnswerSoon) || this.#answering !== null || isUnconfirmed
  }

  /** @param currentEndpoint WireGuard's endpoint for the peer, or null if the path is not direct */
  observe(
    currentEndpoint: string | null,
    candidates: readonly string[],
    lans: readonly Lan[],
    now: number,
  ): void {
    this.betterEndpoints = []
    const isDegraded = currentEndpoint !== null && this.#compareWithBest(currentEndpoint, candidates, lans)
    this.#degradedSince = isDegraded ? (this.#degradedSince ?? now) : null
    this.degradedEndpoint = now - (this.#degradedSince ?? now) >= SETTLE_DELAY_MS ? currentEndpoint : null

    if (this.betterEndpoints.length > 0) this.#betterSeenAt = now
    else if (isDegraded || currentEndpoint === null) this.#answering = null
    else if (this.#answering !== null && now - this.#betterSeenAt >= SETTLE_DELAY_MS) this.#endMove(now)
  }

  /** Records the best endpoint that answered a round of probes, and returns the move to attempt now, if any. */
  recordProbe(endpoint: string | null, now: number): Move | null {
    if (now - this.#movedAt > MOVE_HISTORY_TTL_MS) this.#recentMoves = 0
    const since = this.#answering?.endpoint === endpoint ? this.#answering.since : now
    this.#answering = endpoint === null ? null : { endpoint, since }
    this.#unansweredProbes = endpoint === null ? this.#unansweredProbes + 1 : 0

    const holdMs = backOffMs(this.#recentMoves + 1, HOLD_DOWN_MIN_MS, HOLD_DOWN_MAX_MS)
    const isStable = endpoint !== null && this.betterEndpoints.includes(endpoint) && now - since >= holdMs
    const drainMs = DRAIN_DURATIONS_MS[this.#moveAttempts]
    if (isStable && drainMs !== undefined) {
      this.#moveAttempts += 1
      return { endpoint, drainMs }
    }

    if (this.#moveAttempts > 0 && this.betterEndpoints.length > 0) this.#endMove(now)
    return null
  }

  /** Updates the endpoints to probe, and returns whether the current endpoint is worse than an earlier one. */
  #compareWithBest(currentEndpoint: string, candidates: readonly string[], lans: readonly Lan[]): boolean {
    const isOnLan = (endpoint: string): boolean =>
      candidates.includes(endpoint) && findLan(endpoint, lans) !== undefined

    const best = this.#best
    // From a routed or VPN path, return only to an endpoint that has worked. A peer at another site may advertise
    // addresses that merely look local.
    const hasLeftLan = best !== null && isOnLan(best.used) && findLan(currentEndpoint, lans) === undefined
    this.betterEndpoints = hasLeftLan ? [best.used] : betterEndpoints(currentEndpoint, candidates, lans)

    if (best !== null) {
      const isFallback = !isOnLan(best.used) && best.candidates.includes(currentEndpoint)
      const betterThanCurrent = isFallback
        ? betterEndpoints(currentEndpoint, best.candidates, best.lans)
        : this.betterEndpoints
      if (betterThanCurrent.includes(best.used) || hasLostInterface(currentEndpoint, best.lans, lans)) {
        return true
      }
    }

    if (isOnLan(currentEndpoint)) this.#best = { used: currentEndpoint, candidates, lans }
    return false
  }

  #endMove(now: number): void {
    this.#answering = null
    this.#moveAttempts = 0
    this.#recentMoves += 1
    this.#movedAt = now
  }
}

/** Whether a second local interface in the same subnet has taken over the endpoint from one that has disappeared. */
function hasLostInterface(endpoint: string, previousLans: readonly Lan[], lans: readonly Lan[]): boolean {
  const remaining = previousLans.filter(({ name }) => lans.some((lan) => lan.name === name))
  const substitute = findLan(endpoint, remaining)
  return substitute !== undefined && substitute !== findLan(endpoint, previousLans)
}
