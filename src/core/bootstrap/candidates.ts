/**
 * Which candidates a founder answers, and which refusals end a candidacy.
 *
 * A Byzantine node that always stands or refuses could prevent every genesis. So candidates are answered less
 * and less often, and refusals count only if there is no quorum without them.
 */

import { setBounded } from '../base/bounded-map.ts'
import type { Millis, NodeId, Term } from '../base/ids.ts'
import { BOOTSTRAP_BACKOFF_MS, CANDIDACY_PAUSE_MAX_MS } from '../base/timing.ts'
import { bootstrapQuorum } from '../plan/genesis.ts'

export interface CandidacyCount {
  readonly times: number
  readonly at: Millis
}

const STOOD_MAX = 1_024

/** False if it comes too soon: an honest candidate that was refused waits as long by itself. */
export function noteCandidacy(stood: Map<NodeId, CandidacyCount>, candidate: NodeId, now: Millis): boolean {
  const last = stood.get(candidate)
  const times = last?.times ?? 0
  const pauseMs = times === 0 ? 0 : Math.min(BOOTSTRAP_BACKOFF_MS * 2 ** (times - 1), CANDIDACY_PAUSE_MAX_MS)
  if (last !== undefined && now < last.at + pauseMs) return false
  setBounded(stood, candidate, { times: times + 1, at: now }, STOOD_MAX)
  return true
}

/**
 * Null if those who do not refuse are a quorum. Most can do without a liar's absurd term: the lowest count.
 */
export function termToExceed(
  founders: readonly NodeId[],
  refusals: ReadonlyMap<NodeId, Term>,
  expect: number,
): Term | null {
  const terms = founders.flatMap((id) => refusals.get(id) ?? []).sort((a, b) => a - b)
  const lacking = bootstrapQuorum(expect) - (founders.length - terms.length)
  return lacking <= 0 ? null : (terms[lacking - 1] ?? terms.at(-1) ?? null)
}
