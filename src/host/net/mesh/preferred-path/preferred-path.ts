/** Decides when the direct path to a peer moves to a better network, without doing any I/O. */
import { backOffMs } from '../../../../core/base/back-off.ts'
import { betterEndpoints, type Lan, lanOf } from './lans.ts'

/** How long a better endpoint must answer every probe. Each recent move doubles the time, so a loose cable is avoided. */
const HOLD_MIN_MS = 20_000
const HOLD_MAX_MS = 320_000
const MOVES_FORGOTTEN_MS = 600_000
/** A change of path counts only after this time, because packets in flight can still reverse it. */
const SETTLE_MS = 5_000
/** After so many unanswered probes, a network that has never worked is probed only at the regular polls. */
const FAST_PROBES_MAX = 15
/** The drain times of the attempts of one move. The first attempt does not interrupt traffic. */
const DRAINS_MS = [0, 250, 500, 1_000]

export interface Move {
  readonly endpoint: string
  /** How long to wait, with traffic stopped, for the packets on the old path to arrive. */
  readonly drainMs: number
}

export class PreferredPath {
  /** The endpoints to probe, best first. */
  better: readonly string[] = []
  /** The endpoint in use, if the path has left a better network that it has used before. */
  lesser: string | null = null
  /** The last situation in which the path was on the best working network. A pulled cable leaves no other trace. */
  #best: {
    readonly used: string
    readonly candidates: readonly string[]
    readonly lans: readonly Lan[]
  } | null = null
  #lesserSince: number | null = null
  #betterAt = Number.NEGATIVE_INFINITY
  #answering: { readonly endpoint: string; readonly since: number } | null = null
  #unansweredProbes = 0
  #attempts = 0
  #moves = 0
  #movedAt = 0

  /** Whether WireGuard must be polled often, to probe a better endpoint or to confirm a change. */
  get isUnsettled(): boolean {
    const isUnconfirmed = this.#lesserSince !== null && this.lesser === null
    const mayAnswerSoon = this.lesser !== null || this.#unansweredProbes < FAST_PROBES_MAX
    return (this.better.length > 0 && mayAnswerSoon) || this.#answering !== null || isUnconfirmed
  }

  /** @param used WireGuard's endpoint for the peer, or null if the path is not direct */
  observe(used: string | null, candidates: readonly string[], lans: readonly Lan[], now: number): void {
    this.better = []
    const isLesser = used !== null && this.#compare(used, candidates, lans)
    this.#lesserSince = isLesser ? (this.#lesserSince ?? now) : null
    this.lesser = now - (this.#lesserSince ?? now) >= SETTLE_MS ? used : null
    if (this.better.length > 0) this.#betterAt = now
    else if (isLesser || used === null) this.#answering = null
    else if (this.#answering !== null && now - this.#betterAt >= SETTLE_MS) this.#endMove(now)
  }

  /** Records the best endpoint that answered a round of probes, and returns the move to attempt now, if any. */
  probed(endpoint: string | null, now: number): Move | null {
    if (now - this.#movedAt > MOVES_FORGOTTEN_MS) this.#moves = 0
    const since = this.#answering?.endpoint === endpoint ? this.#answering.since : now
    this.#answering = endpoint === null ? null : { endpoint, since }
    this.#unansweredProbes = endpoint === null ? this.#unansweredProbes + 1 : 0
    const holdMs = backOffMs(this.#moves + 1, HOLD_MIN_MS, HOLD_MAX_MS)
    const isStable = endpoint !== null && this.better.includes(endpoint) && now - since >= holdMs
    const drainMs = DRAINS_MS[this.#attempts]
    if (isStable && drainMs !== undefined) {
      this.#attempts += 1
      return { endpoint, drainMs }
    }
    if (this.#attempts > 0 && this.better.length > 0) this.#endMove(now)
    return null
  }

  /** Updates `better`, and returns whether `used` is worse than an endpoint that the path has used before. */
  #compare(used: string, candidates: readonly string[], lans: readonly Lan[]): boolean {
    const isOnLan = (endpoint: string): boolean =>
      candidates.includes(endpoint) && lanOf(endpoint, lans) !== undefined

    const best = this.#best
    // From a routed or VPN path, return only to an endpoint that has worked. A peer at another site may advertise
    // addresses that merely look local.
    const hasLeftLan = best !== null && isOnLan(best.used) && lanOf(used, lans) === undefined
    this.better = hasLeftLan ? [best.used] : betterEndpoints(used, candidates, lans)
    if (best !== null) {
      const isFallback = !isOnLan(best.used) && best.candidates.includes(used)
      const betterThanUsed = isFallback ? betterEndpoints(used, best.candidates, best.lans) : this.better
      if (betterThanUsed.includes(best.used) || hasLostInterface(used, best.lans, lans)) return true
    }
    if (isOnLan(used)) this.#best = { used, candidates, lans }
    return false
  }

  #endMove(now: number): void {
    this.#answering = null
    this.#attempts = 0
    this.#moves += 1
    this.#movedAt = now
  }
}

/** Whether a second local interface in the same subnet has taken over the endpoint from one that has disappeared. */
function hasLostInterface(endpoint: string, before: readonly Lan[], lans: readonly Lan[]): boolean {
  const remaining = before.filter(({ name }) => lans.some((lan) => lan.name === name))
  const substitute = lanOf(endpoint, remaining)
  return substitute !== undefined && substitute !== lanOf(endpoint, before)
}
