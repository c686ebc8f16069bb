/** Determines, before the datastore is restored, which backup disaster recovery will restore for each volume. */
import { isKubernetes } from '../../core/base/settings.ts'
import { limitConcurrency } from '../../host/base/limit-concurrency.ts'
import {
  type LocalControlPlane,
  runsControlPlane,
  withLocalApi,
} from '../../host/distribution/control-plane.ts'
import type { VolumeIndex } from '../backups/saved-settings.ts'
import type { BackupServer } from './backup-server/backup-server.ts'
import { listLocalBackups } from './backup-server/find-backups.ts'
import type { VolumePreview } from './core/listing.ts'
import { alternativesTo, chooseSnapshot } from './core/snapshots.ts'
import { readInventory } from './kubernetes/inventory.ts'
import { existingKey } from './kubernetes/records.ts'

/** Limits how many volumes' repositories are listed at a time, because each listing runs restic. */
const LISTINGS_MAX = 4

export interface VolumePreviewer {
  previewVolumes(index: VolumeIndex, signal: AbortSignal): Promise<VolumePreview[]>
}

/** Lists the volumes for a datastore backup. Returns undefined in a cluster without Kubernetes. */
export async function readVolumeIndex(server: LocalControlPlane): Promise<VolumeIndex | undefined> {
  if (!isKubernetes(server.distribution()?.kind ?? 'none')) return undefined
  if (!runsControlPlane(server)) throw new Error('Kubernetes is not ready on this server')
  return await withLocalApi(server, async (api) => {
    const { volumes } = await readInventory(api)
    const claims = volumes.map(({ claim, record }) => ({ claim, cluster: record?.cluster ?? null }))
    return { key: await existingKey(api), claims }
  })
}

/** Makes the same choice as the automatic restore, from the backup locations that this server can read. */
export function previewVolumes(
  server: BackupServer,
  { key, claims }: VolumeIndex,
  signal: AbortSignal,
): Promise<VolumePreview[]> {
  const preview = async ({ claim, cluster }: VolumeIndex['claims'][number]): Promise<VolumePreview> => {
    if (key === null || cluster === null) {
      return {
        claim,
        backup: null,
        doubts: ['the volume had no backup when the datastore was saved'],
        notes: [],
      }
    }

    const { backups, silent: unlisted } = await listLocalBackups(
      { ...server, key: async () => key },
      { claim, isLocal: false },
      signal,
    )

    const backup = chooseSnapshot(backups, { at: null, live: false }, cluster, server.clock.now())
    const { doubts, notes } =
      backup === null
        ? { doubts: ['this server finds no backup'], notes: [] as string[] }
        : alternativesTo(backup, backups, cluster)
    for (const { name, why: reason, isMissing } of unlisted) {
      const list = isMissing ? notes : doubts
      list.push(`the backups on ${name} could not be listed: ${reason}`)
    }
    return { claim, backup, doubts, notes }
  }

  const limited = limitConcurrency(LISTINGS_MAX)
  return Promise.all(claims.map((claim) => limited(() => preview(claim))))
}
