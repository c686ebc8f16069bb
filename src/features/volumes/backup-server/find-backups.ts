/** Lists a PersistentVolumeClaim's backups on the servers' disks, in their backup directories and in the S3 bucket. */

import { NoResponseError, type VolumeCallRequest } from '../calls.ts'
import type { FoundBackups } from '../core/listing.ts'
import type { Snapshot } from '../core/snapshots.ts'
import { toErrorReason } from '../errors.ts'
import { IncompleteListing } from '../restic.ts'
import type { BackupServer } from './backup-server.ts'
import { abandonOnAbort, findRepositoryWithin, withDeadline } from './deadlines.ts'
import { MissingFolder } from './stores.ts'

/** The timeout for finding a volume's restic repository in a backup location. */
const FIND_TIMEOUT_MS = 10_000
/** The timeout for listing the snapshots of a restic repository. */
const LIST_TIMEOUT_MS = 60_000

const mergeListings = (listings: readonly FoundBackups[]): FoundBackups => ({
  backups: listings.flatMap(({ backups }) => backups),
  silent: listings.flatMap(({ silent }) => silent),
})

const failedListing = (name: string, error: unknown): FoundBackups => ({
  backups: [],
  silent: [
    { name, why: toErrorReason(error).message, ...(error instanceof MissingFolder && { isMissing: true }) },
  ],
})

/** Lists a PersistentVolumeClaim's backups in the backup locations that this server can access. */
export async function listLocalBackups(
  server: BackupServer,
  { claim, isLocal }: VolumeCallRequest<'backups'>,
  callerSignal: AbortSignal,
): Promise<FoundBackups> {
  const lists = [server.localStore, ...(isLocal ? [] : server.offSiteStores)].map(
    async (store): Promise<FoundBackups> => {
      const withLocation = (snapshots: readonly Snapshot[]) =>
        snapshots.map((snapshot) => ({
          ...snapshot,
          server: server.view().self,
          store: store.kind,
          place: store.locationName(),
        }))

      try {
        const repository = await findRepositoryWithin(server, store, claim, FIND_TIMEOUT_MS, callerSignal)
        if (repository === null) return mergeListings([])
        const list = abandonOnAbort((signal) =>
          server.tools.listSnapshots(repository, { signal, isUrgent: true }),
        )
        return {
          backups: withLocation(await withDeadline(server, LIST_TIMEOUT_MS, callerSignal, list)),
          silent: [],
        }
      } catch (error) {
        return {
          ...failedListing(store.locationName(), error),
          backups: error instanceof IncompleteListing ? withLocation(error.readableSnapshots) : [],
        }
      }
    },
  )
  return mergeListings(await Promise.all(lists))
}

/**
 * Lists a PersistentVolumeClaim's backups. All servers are queried, because each may have its own backup directory.
 * Backups on the servers' own disks are listed before off-site backups.
 * @param isLocal true to skip the off-site locations
 */
export async function findBackups(
  server: BackupServer,
  claim: string,
  signal: AbortSignal,
  isLocal = false,
): Promise<FoundBackups> {
  const peers = server.view().machines.filter(({ isServer }) => isServer)
  const lists = peers.map((peer) =>
    peer.alive
      ? server
          .call(peer, 'backups', { claim, isLocal }, signal)
          .catch((error: unknown) => failedListing(peer.name, error))
      : failedListing(peer.name, new NoResponseError(peer.name)),
  )

  const { backups, silent } = mergeListings(await Promise.all(lists))
  const distinctFailures = new Map(silent.map((failure) => [`${failure.name} ${failure.isMissing}`, failure]))
  return {
    backups: backups.toSorted((a, b) => Number(b.store === 'server') - Number(a.store === 'server')),
    silent: [...distinctFailures.values()],
  }
}
