/** Adds the entries that features keep outside the plan to the plan's history. */

import type { HistoryEntry } from './status.ts'

/** The cause of an entry about volumes that have failed over. Its `node` is the machine that had them. */
export const FAILOVER_CAUSE = 'volume-failover'

/** `index` is that of the last plan change before the entry. `id` is the same on all members. */
export type FeatureHistoryEntry = Omit<HistoryEntry, 'term' | 'id'> & { readonly id: string }

/** Puts each entry after the last plan change that precedes it. An entry leaves the history together with that change. */
export function withFeatureEntries(
  history: readonly HistoryEntry[],
  entries: readonly FeatureHistoryEntry[],
): HistoryEntry[] {
  return history.flatMap((change, position) => {
    // The first entry records the bootstrap, and stays when later entries are dropped.
    const nextIndex = position === 0 ? 0 : (history[position + 1]?.index ?? Number.POSITIVE_INFINITY)
    const following = entries.filter(({ index }) => index >= change.index && index < nextIndex)
    return [change, ...following.map((entry) => ({ ...entry, index: change.index, term: change.term }))]
  })
}
