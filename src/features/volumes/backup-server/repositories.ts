/** Creates, checks and prunes the repositories of a backup server. */

import type { BackupCopy, VolumeRecord } from '../core/record.ts'
import { DAY_MS, expiredSnapshots, type Snapshot } from '../core/snapshots.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { NoSpaceError } from '../free-space.ts'
import type { Repository } from '../restic.ts'
import { DamagedRepository, IncompleteListing } from '../restic.ts'
import type { BackupServer, JobContext } from './backup-server.ts'
import { findRepositoryWithin, PROBE_INTERVAL_MS, withDeadline } from './deadlines.ts'
import { withTemplate } from './repository-template.ts'
import type { BackupStore } from './stores.ts'

/**
 * How often a repository is checked and pruned, and the percentage of its data that a check samples. On a server, about
 * 75 % of the data is read within a month. Off site, every read is a download that may be metered or billed, and a
 * month of checks and pruning must stay below a quarter of a 1 GB repository. restic samples at least one 16 MiB pack.
 */
const SERVER_CHECKS = { intervalMs: DAY_MS, percent: 5 }
const OFF_SITE_CHECKS = { intervalMs: 7 * DAY_MS, percent: 1 }

/** Returns the snapshots that an incomplete listing could read, and rethrows any other error. */
export function readableSnapshotsOf(error: unknown): Snapshot[] {
  if (error instanceof IncompleteListing) return error.readableSnapshots
  throw error
}

/**
 * Returns this server's restic repository for a PersistentVolumeClaim. A new repository copies the chunker parameters
 * from the server that made the previous backups, or else from the off-site repository. With different parameters,
 * restic would upload the whole volume again.
 */
export async function ensureLocalRepository(
  server: BackupServer,
  { claim, record }: { readonly claim: string; readonly record: Pick<VolumeRecord, 'template'> | null },
  jobContext: JobContext,
): Promise<Repository> {
  const { localStore, offSiteStores, log } = server
  const key = await server.key()
  const existing = await localStore.find(key, claim)
  if (existing !== null) return existing

  try {
    if (record?.template) {
      return await withTemplate(record.template, (templateRepository) =>
        localStore.findOrCreate(key, claim, jobContext, templateRepository),
      )
    }
  } catch (error) {
    log('info', 'volume.chunker-unknown', {
      claim,
      place: localStore.locationName(),
      message: toErrorReason(error).message,
    })
  }

  for (const store of offSiteStores.toReversed()) {
    try {
      const templateRepository = await findRepositoryWithin(
        server,
        store,
        claim,
        PROBE_INTERVAL_MS,
        jobContext.signal,
      )
      if (templateRepository !== null) {
        return await withDeadline(server, 6 * PROBE_INTERVAL_MS, jobContext.signal, (signal) =>
          localStore.findOrCreate(key, claim, { ...jobContext, signal }, templateRepository),
        )
      }
    } catch (error) {
      log('info', 'volume.chunker-unknown', {
        claim,
        place: store.locationName(),
        message: toErrorReason(error).message,
      })
    }
  }

  return await localStore
    .findOrCreate(key, claim, jobContext)
    .catch((error: unknown) => Promise.reject(withServerName(server, error)))
}

function withServerName({ localStore }: BackupServer, error: unknown): VolumeError {
  const { message, hint } = toErrorReason(error)
  return new (error instanceof NoSpaceError ? NoSpaceError : VolumeError)(
    `on ${localStore.locationName()}, ${message}`,
    hint,
  )
}

export const isCheckDue = (
  { clock }: BackupServer,
  { checkedAt }: BackupCopy,
  intervalMs: number = SERVER_CHECKS.intervalMs,
): boolean => checkedAt === null || Math.abs(clock.now() - checkedAt) >= intervalMs

/** Runs a job that writes to a repository. If the disk fills up, prunes the repository so that a retry may fit. */
export async function withPruneOnFullDisk<T>(
  server: BackupServer,
  store: BackupStore,
  repository: Repository,
  jobContext: JobContext,
  job: () => Promise<T>,
): Promise<T> {
  try {
    // Check the free space first, so that the app is not paused for a backup that cannot start.
    await server.tools.requireRoom(repository.address, 0, 'backup')
    return await job()
  } catch (error) {
    if (!(error instanceof NoSpaceError)) throw error
    await prune(server, store, repository, jobContext)
    throw withServerName(server, error)
  }
}

/** Deletes expired backups. A failure is only logged, because the bucket's credentials may deliberately forbid deletion. */
async function prune(
  server: BackupServer,
  store: BackupStore,
  repository: Repository,
  jobContext: JobContext,
): Promise<void> {
  try {
    // In off-site repositories, prune only this cluster's snapshots. Those of a cluster that it replaced are kept.
    const prunable = (await server.tools.listSnapshots(repository, jobContext)).filter(
      ({ cluster }) => store.kind === 'server' || cluster === server.view().cluster,
    )
    const ids = expiredSnapshots(prunable).map(({ id }) => id)
    // A disk is low on space if a further 1 GiB of backups would not fit.
    const isLowOnSpace =
      store.kind !== 'bucket' &&
      (await server.tools.requireRoom(repository.address, 2 ** 30, 'backup').then(
        () => false,
        () => true,
      ))
    const repacking = store.kind === 'server' ? 'full' : 'metered'
    await server.tools.forgetAndPrune(repository, ids, isLowOnSpace ? 'none' : repacking, jobContext)
  } catch (error) {
    jobContext.signal.throwIfAborted()
    server.log('warn', 'volume.not-pruned', {
      place: store.locationName(),
      message: toErrorReason(error).message,
    })
  }
}

/**
 * Checks and prunes a restic repository if that is due. `muster volume save` rechecks a damaged repository at once.
 * @param isLastCopy true if the volume is about to be deleted, so that all data must be read back now
 */
export async function checkAndPrune(
  server: BackupServer,
  store: BackupStore,
  repository: Repository,
  copy: BackupCopy,
  jobContext: JobContext,
  isLastCopy = false,
): Promise<BackupCopy> {
  const checkedAt = server.clock.now()
  const isDamaged = copy.damage !== null
  const { intervalMs, percent } = store.kind === 'server' ? SERVER_CHECKS : OFF_SITE_CHECKS
  if (!isLastCopy && !isCheckDue(server, copy, intervalMs) && !(isDamaged && jobContext.isUrgent)) return copy

  jobContext.report(`reading it back from ${store.locationName()}`)
  try {
    // If the repository is known to be damaged, read all its data, because a random sample could miss the damage.
    await server.tools.readBack(repository, isDamaged || isLastCopy ? 100 : percent, jobContext)
  } catch (error) {
    jobContext.signal.throwIfAborted()
    const { message, hint } = toErrorReason(error)
    if (store.kind === 'server' || error instanceof DamagedRepository) {
      return { ...copy, checkedAt, damage: message }
    }
    throw new VolumeError(`the copy of the volume’s backup could not be checked for damage: ${message}`, hint)
  }

  await prune(server, store, repository, jobContext)
  return { ...copy, checkedAt, damage: null }
}
