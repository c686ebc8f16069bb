/** Reads the labels and revocations in a cluster's plan, and chooses the revocations that a command can add. */

import type { NodeId } from '../../core/base/ids.ts'
import { supportsField } from '../../core/base/levels.ts'
import type { KeyLabels } from '../../core/plan/key-labels.ts'
import { REVOKED_KEYS_MAX } from '../../core/plan/revoked-keys.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'

export interface KeyRecords {
  readonly labels: KeyLabels
  readonly revoked: readonly NodeId[]
  /** Whether the cluster's format level has a list of revoked keys. */
  readonly canRevoke: boolean
}

export async function fetchKeyRecords(client: DaemonClient, status?: StatusDocument): Promise<KeyRecords> {
  const { cluster } = status ?? (await client.status())
  const { labels = [], revoked = [] } = await client.redactedSettings()
  return { labels, revoked, canRevoke: supportsField(cluster, 'plan.revokedKeys') }
}

/** Returns the keys that are not revoked yet, as far as the list has room. A full list must not stop a removal. */
export const keysToRevoke = (keys: readonly NodeId[], { revoked, canRevoke }: KeyRecords): NodeId[] =>
  canRevoke
    ? [...new Set(keys)].filter((key) => !revoked.includes(key)).slice(0, REVOKED_KEYS_MAX - revoked.length)
    : []
