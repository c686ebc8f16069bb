/**
 * Keeps a file from giving back access that the cluster has taken away (rule 29 of docs/protocol.md). A file can be
 * older than that decision, so only a command that names the key or the setting reverses it.
 */

import type { Explanation } from '../../core/base/problem.ts'
import { AUTHORIZED_KEYS_MAX, type ClusterSettings } from '../../core/base/settings.ts'
import { type KeyAccessChange, keyAccessChanges, relaxedPolicies } from '../../core/plan/access.ts'
import { REVOKED_KEYS_MAX } from '../../core/plan/revoked-keys.ts'
import type { HistoryEntry } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { wasRemoved } from './access-history.ts'
import { fetchKeyRecords, type KeyRecords } from './key-records.ts'

/** The message continues a sentence such as "the file …". */
export interface RestoredAccess extends Explanation {
  readonly setting: 'operators' | 'admission' | 'promote'
}

/**
 * A full list misses later removals. It shrinks again only by keys that are reinstated and stay authorized, so a list
 * with fewer entries than this has never been full.
 */
const POSSIBLY_FULL_LENGTH = REVOKED_KEYS_MAX - AUTHORIZED_KEYS_MAX

/** Lists the changes from `current` to `desired` that a file must not make. */
export async function findRestoredAccess(
  current: ClusterSettings,
  desired: ClusterSettings,
  client: DaemonClient,
): Promise<RestoredAccess[]> {
  const policies = relaxedPolicies(current, desired).map((setting) => ({
    setting,
    message: `would relax \`${setting}\` from ${current[setting]} to ${desired[setting]}`,
    hint: `correct \`${setting}\`. If the change is intended, run \`muster config set ${setting} ${desired[setting]}\``,
  }))

  const grants = keyAccessChanges(current, desired).filter(
    ({ from, to }) => from !== 'operator' && to !== 'none',
  )
  if (grants.length === 0) return policies

  const records = await fetchKeyRecords(client)
  const history = await client.history()
  const keys = grants.flatMap((grant): RestoredAccess[] => {
    const message = objectionTo(grant, records, history)
    const addCommand = `muster operator add ${grant.key}${grant.to === 'read-only' ? ' --read-only' : ''}`
    const hint = `correct \`operators\`. If the key is safe, run \`${addCommand}\``
    return message === null ? [] : [{ setting: 'operators', message, hint }]
  })
  return [...keys, ...policies]
}

function objectionTo(
  { key, from }: KeyAccessChange,
  { revoked, canRevoke }: KeyRecords,
  history: readonly HistoryEntry[],
): string | null {
  if (from === 'read-only') return `lists the read-only key ${key} as an operator`
  if (revoked.includes(key) || wasRemoved(key, history)) return `lists the revoked key ${key}`

  const doubt = `adds the key ${key}, and the cluster cannot tell whether that key was removed earlier`
  if (!canRevoke) return `${doubt} (it remembers removed keys after \`muster level raise\`)`
  return revoked.length >= POSSIBLY_FULL_LENGTH ? `${doubt} (its list of revoked keys is full)` : null
}
