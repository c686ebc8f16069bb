/**
 * Protects bootstrap from a Byzantine node that keeps proposing or rejecting. Repeated candidacies are rate-limited
 * with exponential backoff. Rejections count only if no quorum is possible without the rejecting nodes, or if the
 * attempt has stalled.
 */

import { backOffMs } from '../base/back-off.ts'
import { setBounded } from '../base/bounded-map.ts'
import type { Millis, NodeId, Term } from '../base/ids.ts'
import {
  BOOTSTRAP_BACKOFF_MS,
  CANDIDACY_PAUSE_MAX_MS,
  CANDIDATE_GONE_MS,
  CANDIDATE_TIMEOUT_MS,
} from '../base/timing.ts'
import type { BootstrapState, CandidacyCount } from './state.ts'

const CANDIDATES_MAX = 1_024

/** Records a bootstrap attempt. Returns false if it comes sooner than an honest candidate's backoff allows. */
export function noteCandidacy(counts: Map<NodeId, CandidacyCount>, candidate: NodeId, now: Millis): boolean {
  const last = counts.get(candidate)
  const times = last?.times ?? 0
  const pauseMs = times === 0 ? 0 : backOffMs(times, BOOTSTRAP_BACKOFF_MS, CANDIDACY_PAUSE_MAX_MS)
  if (last !== undefined && now < last.at + pauseMs) return false
  setBounded(counts, candidate, { times: times + 1, at: now }, CANDIDATES_MAX)
  return true
}

/** Records that a candidate still collects signatures. The pause before its next attempt starts again. */
export function noteRepeat(founding: BootstrapState, candidate: NodeId, now: Millis): void {
  founding.othersAt ??= now
  founding.repeatedAt = now
  const last = founding.stood.get(candidate)
  if (last !== undefined) founding.stood.set(candidate, { ...last, at: now })
}

/**
 * Returns until when this node leaves bootstrap to another candidate. A proposal has room for a limited number of
 * rounds, so the wait doubles with each round for as long as that candidate keeps repeating its requests. If all its
 * replies are lost for a year, there are 24 rounds.
 */
export function rivalUntil({ othersAt, repeatedAt }: BootstrapState, rounds: number): number {
  if (othersAt === null) return 0
  const timeoutAt = othersAt + CANDIDATE_TIMEOUT_MS * 2 ** Math.max(0, rounds - 1)
  const goneAt = Math.max(othersAt, repeatedAt ?? othersAt) + CANDIDATE_GONE_MS
  return Math.min(timeoutAt, goneAt)
}

/**
 * Returns the Paxos term that a rejected proposer must exceed to win a quorum, or null if the nodes that did not reject
 * it are a quorum. The lowest sufficient term is chosen, so that a malicious peer usually cannot force a huge term.
 *
 * The remaining nodes may never answer, so after CANDIDACY_PAUSE_MAX_MS the proposer must exceed every rejection. A
 * malicious peer can already interrupt an attempt that often by becoming a candidate itself.
 */
export function termToExceed(
  founders: readonly NodeId[],
  refusals: ReadonlyMap<NodeId, Term>,
  quorum: number,
  elapsedMs: number,
): Term | null {
  const terms = founders.flatMap((id) => refusals.get(id) ?? []).sort((a, b) => a - b)
  if (elapsedMs >= CANDIDACY_PAUSE_MAX_MS) return terms.at(-1) ?? null
  const lacking = quorum - (founders.length - terms.length)
  return lacking <= 0 ? null : (terms[lacking - 1] ?? terms.at(-1) ?? null)
}
