/** Describes changes of access for the cluster history, and finds a key's removal there. */

import type { NodeId } from '../../core/base/ids.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { type KeyAccess, keyAccessChanges, POLICY_NAMES } from '../../core/plan/access.ts'
import type { HistoryEntry } from '../../core/status/status.ts'
import { REASON_LENGTH_MAX } from '../framework/cluster-command.ts'

const KEY_SUFFIX_LENGTH = 8
/** With suffixes of this length, a history entry has room for 16 removed keys and 16 added ones. */
const SHORT_KEY_SUFFIX_LENGTH = 3

const KEY_ACTIONS: Readonly<Record<KeyAccess, string>> = {
  none: 'removed',
  'read-only': 'added as read-only',
  operator: 'added',
}

export const abbreviateKey = (key: NodeId, length = KEY_SUFFIX_LENGTH): string => `…${key.slice(-length)}`

/** Returns a text such as `admission set to open; …3xK9aQ1b …7HtW2mZc removed`, or null if the access is the same. */
export function describeAccessChanges(from: ClusterSettings, to: ClusterSettings): string | null {
  const policies = POLICY_NAMES.filter((name) => from[name] !== to[name])
  const keyGroups = [...Map.groupBy(keyAccessChanges(from, to), (change) => KEY_ACTIONS[change.to])]
  if (policies.length + keyGroups.length === 0) return null

  const describe = (suffixLength: number): string =>
    [
      ...policies.map((name) => `${name} set to ${to[name]}`),
      ...keyGroups.map(([action, changes]) =>
        [...changes.map(({ key }) => abbreviateKey(key, suffixLength)), action].join(' '),
      ),
    ].join('; ')

  const text = describe(KEY_SUFFIX_LENGTH)
  return text.length <= REASON_LENGTH_MAX ? text : describe(SHORT_KEY_SUFFIX_LENGTH)
}

/** Finds the removals that left no revocation: those by muster 0.9.0, and those below format level 18. */
export function wasRemoved(key: NodeId, history: readonly HistoryEntry[]): boolean {
  const removal = new RegExp(`${RegExp.escape(abbreviateKey(key))}( …\\w+)* removed`)
  return history.some(({ text }) => removal.test(text))
}
