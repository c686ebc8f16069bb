/** Schedules rendezvous lookups ("visits", see dht-visit.ts), keeping the load on third-party servers low. */

import { backOffMs } from '../../../core/base/back-off.ts'
import { RateLimit } from '../../base/rate-limit.ts'

/** How often a machine that has found its cluster republishes its addresses, so that new machines can find it. */
export const REPUBLISH_INTERVAL_MS = 60 * 60_000
export const VISIT_BACKOFF_MIN_MS = 5_000
export const VISIT_BACKOFF_MAX_MS = 10 * 60_000
/**
 * The maximum backoff while no rendezvous server answers. It is short, because such retries put no load on a server,
 * and an operator may be fixing the firewall.
 */
export const UNREACHABLE_BACKOFF_MAX_MS = 30_000
/**
 * How long the leader or a peer must be missing to trigger a rendezvous lookup. It outlasts a normal leader election.
 */
export const PEER_LOST_AFTER_MS = 15_000
/**
 * The rate limit for republishing this machine's addresses ahead of schedule. Losing a peer triggers republishing in
 * case our public IP has changed, but usually the peer was just powered off.
 */
const EARLY_VISITS_PER_SECOND = 1 / 600
const EARLY_VISITS_BURST = 3

export interface Reachability {
  /**
   * Whether the published record is outdated, because this machine's addresses have changed or its clock has jumped.
   */
  readonly hasMoved: boolean
  /** The connected peers that dialled this machine from other sites. */
  readonly inboundPeers: readonly string[]
  isUnreachable(member: string): boolean
}

export class VisitSchedule {
  #leaderSeenAt = Number.NEGATIVE_INFINITY
  #failures = 0
  #isPublished = false
  #isReached = true
  readonly #inboundPeers = new Set<string>()
  /**
   * When a peer that had dialled this machine became unreachable, or null. The peer may be unable to reconnect because
   * our public IP has changed, so a long absence makes this machine republish its addresses.
   */
  #peerMissingSince: number | null = null
  readonly #earlyVisitLimit = new RateLimit(EARLY_VISITS_PER_SECOND, EARLY_VISITS_BURST, 0)
  #mustRepublish = false

  observeLeader(hasLeader: boolean, now: number): void {
    if (hasLeader) this.#leaderSeenAt = now
  }

  observeReachability({ hasMoved, inboundPeers, isUnreachable }: Reachability, now: number): void {
    for (const peer of inboundPeers) this.#inboundPeers.add(peer)
    const isPeerMissing = [...this.#inboundPeers].some(isUnreachable)
    this.#peerMissingSince = isPeerMissing ? (this.#peerMissingSince ?? now) : null

    const isMissingForLong =
      this.#peerMissingSince !== null && now - this.#peerMissingSince >= PEER_LOST_AFTER_MS
    if (!this.#mustRepublish && (hasMoved || isMissingForLong)) {
      this.#mustRepublish = this.#earlyVisitLimit.take(1, now)
    }
  }

  /** Whether this machine has recently known a leader. */
  hasCluster(now: number): boolean {
    return now - this.#leaderSeenAt < PEER_LOST_AFTER_MS
  }

  /** Records a rendezvous lookup's result: whether our addresses were published, and whether any server answered. */
  recordVisit(isPublished: boolean, isReached: boolean, now: number): void {
    this.#isPublished = isPublished
    this.#isReached = isReached
    this.#mustRepublish = false
    this.#peerMissingSince = null
    this.#inboundPeers.clear()
    this.#failures = isPublished && this.hasCluster(now) ? 0 : this.#failures + 1
  }

  /**
   * Returns the delay until the next rendezvous lookup. The delay is short while this machine has not found its
   * cluster, or if peers may need its new address.
   */
  nextDelayMs(now: number): number {
    if (this.#mustRepublish) return VISIT_BACKOFF_MIN_MS
    if (this.#isPublished && this.hasCluster(now)) return REPUBLISH_INTERVAL_MS
    const backoffMaxMs =
      this.#isReached || this.hasCluster(now) ? VISIT_BACKOFF_MAX_MS : UNREACHABLE_BACKOFF_MAX_MS
    return backOffMs(Math.max(this.#failures, 1), VISIT_BACKOFF_MIN_MS, backoffMaxMs)
  }
}
