/**
 * Prevents two clusters from forming when more machines start than were configured (rule 30 of docs/protocol.md).
 *
 * The bootstrap quorum is computed from the configured number of machines (`expect`). Any two quorums overlap among up
 * to `expect` + 1 machines. With more machines, two disjoint groups could each reach the quorum and form a cluster. A
 * node therefore waits until discovery stops finding new machines, and then also needs a majority of those it has
 * found.
 */

import type { Millis } from '../base/ids.ts'
import {
  BOOTSTRAP_MAJORITY_TIMEOUT_MS,
  SHORT_SETTLE_THRESHOLD_MS,
  STABLE_DISCOVERY_WINDOW_MS,
} from '../base/timing.ts'
import { bootstrapQuorum } from '../plan/genesis.ts'
import { majorityOf } from '../plan/quorum.ts'
import type { NodeState } from '../state.ts'
import { bootstrapSlowdown } from './candidates.ts'

/** A candidate connects to every voter, so this stays below the host's limit for connections to non-members. */
const MAJORITY_VOTES_MAX = 256

/** Returns when this node stops waiting for further machines, unless it finds a new one before then. */
export function discoveryEndsAt({ settings, gossip }: NodeState, eligibleCount: number): number {
  const { expect, settleMs } = settings
  // A machine that expects only itself always waits in full, because it may still discover an existing cluster.
  if (eligibleCount < expect || expect === 1) return gossip.newcomerAt + settleMs
  if (settleMs <= SHORT_SETTLE_THRESHOLD_MS) return 0
  return gossip.newcomerAt + Math.min(settleMs, STABLE_DISCOVERY_WINDOW_MS)
}

/**
 * Returns how many promises and acceptances this candidate needs now. Other nodes cannot verify which machines it
 * knows, so they check only `bootstrapQuorum`.
 */
export function votesNeeded({ settings, bootstrap }: NodeState, eligibleCount: number, now: Millis): number {
  const quorum = bootstrapQuorum(settings.expect)
  const campaignedMs = now - (bootstrap.firstCandidacyAt ?? now)
  // An overloaded candidate dials only a few machines at a time, so a large majority takes it longer to reach.
  const timeoutMs = bootstrapSlowdown(eligibleCount) * BOOTSTRAP_MAJORITY_TIMEOUT_MS
  if (settings.expect === 1 || campaignedMs >= timeoutMs) return quorum

  const majority = Math.min(majorityOf(eligibleCount), MAJORITY_VOTES_MAX)
  return Math.max(quorum, majority)
}
