/** Handles the API routes for datastore backups. */

import { isAbsolute } from 'node:path'
import { parseToken } from '../../core/base/token.ts'
import { LOCAL_FILE_DENIED } from '../../host/api/remote-access.ts'
import type { RouteSchemaType } from '../../host/api/route.ts'
import { type BoundRoute, bindRoutes } from '../../host/api/routing.ts'
import { BACKUP_ROUTES, type BackupDocument } from './api.ts'
import { type Backups, explainBackupError } from './backups.ts'
import type { ListedBackup } from './list-backups.ts'
import type { RestorableBackup, SavedBackup } from './types.ts'

export const backupRoutes = (backups: Pick<Backups, 'list' | 'save' | 'open'>): BoundRoute[] =>
  bindRoutes(BACKUP_ROUTES, {
    async backups() {
      const { backups: listedBackups, silent, unreadable } = await backups.list()
      return {
        apiVersion: 'muster/v1' as const,
        backups: listedBackups.map(toBackupDocument),
        silent,
        unreadable,
      }
    },
    saveBackup: ({ name }) => runAndRespond(() => backups.save(name)),
    openBackup: ({ from, token }, _, isLocal) =>
      !isLocal && isAbsolute(from)
        ? { ok: false, message: LOCAL_FILE_DENIED.message, hint: LOCAL_FILE_DENIED.hint }
        : runAndRespond(async () => ({
            ...(await backups.open(from, token === null ? null : parseToken(token))),
            places: [],
            missing: [],
          })),
  })

const toIsoTime = (at: number | null): string | null => (at === null ? null : new Date(at).toISOString())

export function toBackupDocument({ id, about: header, bytes, places }: ListedBackup): BackupDocument {
  const { name, at, kind, version, cluster, network, node, status, isScheduled: scheduled } = header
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
    places: places.map((location) => ({ name: location.name, verifiedAt: toIsoTime(location.verifiedAt) })),
  }
}

async function runAndRespond(
  work: () => Promise<SavedBackup & Partial<RestorableBackup>>,
): Promise<RouteSchemaType<typeof BACKUP_ROUTES.saveBackup, 'answer', 'input'>> {
  try {
    const { missing, takeover, ...backup } = await work()
    return { ok: true, backup: toBackupDocument(backup), missing, ...(takeover && { takeover }) }
  } catch (error) {
    const refusal = explainBackupError(error)
    if (refusal === null) throw error
    return { ok: false, message: refusal.message, hint: refusal.hint }
  }
}
