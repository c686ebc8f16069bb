/** Creates, checks and prunes the repositories of a backup server. */

import type { Copy, LocalVolume } from '../core/record.ts'
import { DAY_MS, expiredSnapshots, type Snapshot } from '../core/snapshots.ts'
import { errorOf, VolumeError } from '../errors.ts'
import type { Repository } from '../restic.ts'
import { DamagedRepository, IncompleteListing } from '../restic.ts'
import { NoRoom } from '../room.ts'
import type { BackupServer, Work } from './backup-server.ts'
import { findWithin, PROBE_MS, withDeadline } from './deadlines.ts'
import { withTemplate } from './repository-template.ts'
import type { Store } from './stores.ts'

/**
 * The percentage of a repository's data that the daily check samples. About 75 % of the data is read within a month.
 */
const READ_BACK_PERCENT = 5

/** Returns the snapshots that an incomplete listing could read, and rethrows any other error. */
export function readableOf(error: unknown): Snapshot[] {
  if (error instanceof IncompleteListing) return error.readable
  throw error
}

/**
 * Returns this server's restic repository for a PersistentVolumeClaim. A new repository copies the chunker parameters
 * from the server that made the previous backups, or else from the off-site repository. With different parameters,
 * restic would upload the whole volume again.
 */
export async function ownRepository(
  server: BackupServer,
  { claim, record }: Pick<LocalVolume, 'claim' | 'record'>,
  work: Work,
): Promise<Repository> {
  const { own, external, log } = server
  const key = await server.key()
  const existing = await own.find(key, claim)
  if (existing !== null) return existing
  try {
    if (record?.template) {
      return await withTemplate(record.template, (like) => own.findOrCreate(key, claim, work, like))
    }
  } catch (error) {
    log('info', 'volume.chunker-unknown', { claim, place: own.place(), message: errorOf(error).message })
  }
  for (const store of external.toReversed()) {
    try {
      const like = await findWithin(server, store, claim, PROBE_MS, work.signal)
      if (like !== null) {
        return await withDeadline(server, 6 * PROBE_MS, work.signal, (signal) =>
          own.findOrCreate(key, claim, { ...work, signal }, like),
        )
      }
    } catch (error) {
      log('info', 'volume.chunker-unknown', { claim, place: store.place(), message: errorOf(error).message })
    }
  }
  return await own
    .findOrCreate(key, claim, work)
    .catch((error: unknown) => Promise.reject(naming(server, error)))
}

function naming({ own }: BackupServer, error: unknown): VolumeError {
  const { message, hint } = errorOf(error)
  return new (error instanceof NoRoom ? NoRoom : VolumeError)(`on ${own.place()}, ${message}`, hint)
}

export const isCheckDue = ({ clock }: BackupServer, { checkedAt }: Copy): boolean =>
  checkedAt === null || Math.abs(clock.now() - checkedAt) >= DAY_MS

/** Runs a job that writes to a repository. If the disk fills up, prunes the repository so that a retry may fit. */
export async function makingRoom<T>(
  server: BackupServer,
  store: Store,
  repository: Repository,
  work: Work,
  job: () => Promise<T>,
): Promise<T> {
  try {
    // Check the free space first, so that the app is not paused for a backup that cannot start.
    await server.tools.requireRoom(repository.address, 0, 'backup')
    return await job()
  } catch (error) {
    if (!(error instanceof NoRoom)) throw error
    await prune(server, store, repository, work)
    throw naming(server, error)
  }
}

/** Deletes expired backups. A failure is only logged, because the bucket's credentials may deliberately forbid deletion. */
async function prune(server: BackupServer, store: Store, repository: Repository, work: Work): Promise<void> {
  try {
    // In off-site repositories, prune only this cluster's snapshots. Those of a cluster that it replaced are kept.
    const prunable = (await server.tools.listSnapshots(repository, work)).filter(
      ({ cluster }) => store.kind === 'server' || cluster === server.view().cluster,
    )
    const ids = expiredSnapshots(prunable).map(({ id }) => id)
    const isTight =
      store.kind !== 'bucket' &&
      (await server.tools.requireRoom(repository.address, 2 ** 30, 'backup').then(
        () => false,
        () => true,
      ))
    await server.tools.forgetAndPrune(repository, ids, isTight, work)
  } catch (error) {
    work.signal.throwIfAborted()
    server.log('warn', 'volume.not-pruned', { place: store.place(), message: errorOf(error).message })
  }
}

/**
 * Checks and prunes a restic repository once a day. `muster volume save` rechecks a damaged repository at once.
 * @param isLastCopy true if the volume is about to be deleted, so that all data must be read back now
 */
export async function maintain(
  server: BackupServer,
  store: Store,
  repository: Repository,
  copy: Copy,
  work: Work,
  isLastCopy = false,
): Promise<Copy> {
  const checkedAt = server.clock.now()
  const isDamaged = copy.damage !== null
  if (!isLastCopy && !isCheckDue(server, copy) && !(isDamaged && work.isUrgent)) return copy
  work.report(`reading it back from ${store.place()}`)
  try {
    // If the repository is known to be damaged, read all its data, because a random sample could miss the damage.
    await server.tools.readBack(repository, isDamaged || isLastCopy ? 100 : READ_BACK_PERCENT, work)
  } catch (error) {
    work.signal.throwIfAborted()
    const { message, hint } = errorOf(error)
    if (store.kind === 'server' || error instanceof DamagedRepository) {
      return { ...copy, checkedAt, damage: message }
    }
    throw new VolumeError(`the copy of the volume’s backup could not be checked for damage: ${message}`, hint)
  }
  await prune(server, store, repository, work)
  return { ...copy, checkedAt, damage: null }
}
