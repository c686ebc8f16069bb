/**
 * Protects bootstrap from a Byzantine node that keeps proposing or rejecting. Repeated candidacies are rate-limited
 * with exponential backoff. Rejections count only if no quorum is possible without the rejecting nodes, or if the
 * attempt has stalled.
 */

import { backOffMs } from '../base/back-off.ts'
import { setBounded } from '../base/bounded-map.ts'
import type { Millis, NodeId, Term } from '../base/ids.ts'
import type { NodeRecord } from '../base/record.ts'
import {
  BOOTSTRAP_BACKOFF_MS,
  CANDIDACY_BACKOFF_MAX_MS,
  CANDIDATE_GONE_AFTER_MS,
  CANDIDATE_STAGGER_DELAY_MS,
  CANDIDATE_TIMEOUT_MS,
} from '../base/timing.ts'
import type { BootstrapState, CandidacyCount } from './state.ts'

const TRACKED_CANDIDATES_MAX = 1_024
/** The intervals of bootstrap are meant for a candidate that connects to about this many machines. */
const MACHINES_PER_INTERVAL = 8
const SLOWDOWN_MAX = 16
/** Only this many candidates get extra time, so that fake machines cannot multiply the delay that they cause. */
const SLOWED_CANDIDATES_MAX = 16

/**
 * Returns the factor by which the intervals of bootstrap grow with the number of machines. A candidate must connect to
 * all of them, and a rival that starts meanwhile repeats that work and undoes the candidate's progress.
 */
export const bootstrapSlowdown = (eligibleCount: number): number =>
  Math.min(Math.max(Math.floor(eligibleCount / MACHINES_PER_INTERVAL), 1), SLOWDOWN_MAX)

/** Returns how long a node leaves bootstrap to the machines that rank before it. */
export function staggerDelayMs(rankedBefore: readonly NodeRecord[], slowdown: number): number {
  const candidateCount = rankedBefore.filter(({ claim }) => claim.serverPreference !== 'never').length
  const extraIntervals = Math.min(candidateCount, SLOWED_CANDIDATES_MAX) * (slowdown - 1)
  return (rankedBefore.length + extraIntervals) * CANDIDATE_STAGGER_DELAY_MS
}

/** Records a bootstrap attempt. Returns false if it comes sooner than an honest candidate's backoff allows. */
export function recordCandidacy(
  counts: Map<NodeId, CandidacyCount>,
  candidate: NodeId,
  now: Millis,
): boolean {
  const previous = counts.get(candidate)
  const attempts = previous?.attempts ?? 0
  const pauseMs = attempts === 0 ? 0 : backOffMs(attempts, BOOTSTRAP_BACKOFF_MS, CANDIDACY_BACKOFF_MAX_MS)
  if (previous !== undefined && now < previous.lastAttemptAt + pauseMs) return false

  setBounded(counts, candidate, { attempts: attempts + 1, lastAttemptAt: now }, TRACKED_CANDIDATES_MAX)
  return true
}

/** Records that a candidate still collects signatures. The pause before its next attempt starts again. */
export function recordRetransmission(bootstrap: BootstrapState, candidate: NodeId, now: Millis): void {
  bootstrap.rivalAttemptAt ??= now
  bootstrap.rivalRetransmittedAt = now

  const previous = bootstrap.candidacyCounts.get(candidate)
  if (previous !== undefined) bootstrap.candidacyCounts.set(candidate, { ...previous, lastAttemptAt: now })
}

/**
 * Returns until when this node leaves bootstrap to another candidate. A proposal has room for a limited number of
 * rounds, so the wait doubles with each round for as long as that candidate keeps repeating its requests. If all its
 * replies are lost for a year, there are 24 rounds.
 */
export function rivalCandidateDeadline(
  { rivalAttemptAt: attemptAt, rivalRetransmittedAt: retransmittedAt }: BootstrapState,
  rounds: number,
  slowdown: number,
): number {
  if (attemptAt === null) return 0

  const timeoutAt = attemptAt + slowdown * CANDIDATE_TIMEOUT_MS * 2 ** Math.max(0, rounds - 1)
  const goneAt = Math.max(attemptAt, retransmittedAt ?? attemptAt) + CANDIDATE_GONE_AFTER_MS
  return Math.min(timeoutAt, goneAt)
}

/**
 * Returns the Paxos term that a rejected proposer must exceed to win a quorum, or null if the nodes that did not reject
 * it are a quorum. The lowest sufficient term is chosen, so that a malicious peer usually cannot force a huge term.
 *
 * The remaining nodes may never answer, so after CANDIDACY_BACKOFF_MAX_MS the proposer must exceed every rejection. A
 * malicious peer can already interrupt an attempt that often by becoming a candidate itself.
 */
export function termToExceed(
  eligibleIds: readonly NodeId[],
  refusals: ReadonlyMap<NodeId, Term>,
  quorum: number,
  elapsedMs: number,
): Term | null {
  const refusedTerms = eligibleIds.flatMap((id) => refusals.get(id) ?? []).sort((a, b) => a - b)
  if (elapsedMs >= CANDIDACY_BACKOFF_MAX_MS) return refusedTerms.at(-1) ?? null

  const missingVotes = quorum - (eligibleIds.length - refusedTerms.length)
  return missingVotes <= 0 ? null : (refusedTerms[missingVotes - 1] ?? refusedTerms.at(-1) ?? null)
}
