/** Decides when to visit the rendezvous again, which costs others something. */
import { RateLimit } from '../../base/rate-limit.ts'

/** To be found by newcomers. */
export const SETTLED_PAUSE_MS = 60 * 60_000
export const PAUSE_MIN_MS = 5_000
export const PAUSE_MAX_MS = 10 * 60_000
/** None answers, so nobody is disturbed, and a person may have just opened its port. */
export const UNREACHED_MAX_MS = 30_000
/** Elections have no leader either, and must not cause a visit. */
export const LOST_MS = 15_000
/** Early visits: a member that is off looks like one that searches in vain. */
const EARLY_PER_SECOND = 1 / 600
const EARLY_AT_ONCE = 3

export interface Reachability {
  readonly hasMoved: boolean
  /** From other sites, and connected. */
  readonly callers: readonly string[]
  isSilent(member: string): boolean
}

export class VisitSchedule {
  #settledAt = Number.NEGATIVE_INFINITY
  #vain = 0
  #isKept = false
  #isReached = true
  readonly #callers = new Set<string>()
  /** Since then some are silent: perhaps the router has a new address, unknown to them. */
  #missedSince: number | null = null
  readonly #early = new RateLimit(EARLY_PER_SECOND, EARLY_AT_ONCE, 0)
  #isSought = false

  sees(isSettled: boolean, now: number): void {
    if (isSettled) this.#settledAt = now
  }

  stands({ hasMoved, callers, isSilent }: Reachability, now: number): void {
    for (const caller of callers) this.#callers.add(caller)
    const isMissed = [...this.#callers].some(isSilent)
    this.#missedSince = isMissed ? (this.#missedSince ?? now) : null
    const isLong = this.#missedSince !== null && now - this.#missedSince >= LOST_MS
    if (!this.#isSought && (hasMoved || isLong)) this.#isSought = this.#early.take(1, now)
  }

  hasCluster(now: number): boolean {
    return now - this.#settledAt < LOST_MS
  }

  /**
   * @param isKept published this machine's addresses
   * @param isReached any rendezvous answered
   */
  visited(isKept: boolean, isReached: boolean, now: number): void {
    this.#isKept = isKept
    this.#isReached = isReached
    this.#isSought = false
    this.#missedSince = null
    this.#callers.clear()
    this.#vain = isKept && this.hasCluster(now) ? 0 : this.#vain + 1
  }

  /** Shrinks without the cluster, or while others search for this machine. */
  pauseMs(now: number): number {
    if (this.#isSought) return PAUSE_MIN_MS
    if (this.#isKept && this.hasCluster(now)) return SETTLED_PAUSE_MS
    const longestMs = this.#isReached || this.hasCluster(now) ? PAUSE_MAX_MS : UNREACHED_MAX_MS
    return Math.min(PAUSE_MIN_MS * 2 ** Math.max(this.#vain - 1, 0), longestMs)
  }
}
