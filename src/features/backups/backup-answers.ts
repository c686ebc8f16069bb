/** Backups as the API shows them. */

import type { BackupDocument } from '../../host/api/answer-schemas.ts'
import type { PartOf } from '../../host/api/routes.ts'
import { type RestorableBackup, refusalOf, type SavedBackup } from './backups.ts'
import type { ListedBackup } from './list-backups.ts'

const timeOf = (at: number | null): string | null => (at === null ? null : new Date(at).toISOString())

export function backupDocumentOf({ id, about, bytes, places }: ListedBackup): BackupDocument {
  const { name, at, kind, version, cluster, network, node, status, isScheduled: scheduled } = about
  return {
    id,
    name,
    at: new Date(at).toISOString(),
    bytes,
    kind,
    version,
    cluster,
    network,
    node,
    revision: status?.revision ?? null,
    keys: status?.keys ?? null,
    scheduled,
    places: places.map((place) => ({ name: place.name, verifiedAt: timeOf(place.verifiedAt) })),
  }
}

export async function backupAnswer(
  work: () => Promise<SavedBackup & Partial<RestorableBackup>>,
): Promise<PartOf<'saveBackup', 'answer', 'input'>> {
  try {
    const { missing, takeover, ...backup } = await work()
    return { ok: true, backup: backupDocumentOf(backup), missing, ...(takeover && { takeover }) }
  } catch (error) {
    const refusal = refusalOf(error)
    if (refusal === null) throw error
    return { ok: false, message: refusal.message, hint: refusal.hint }
  }
}
