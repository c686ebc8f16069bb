/** Keeps a volume's backups, with their history, on this server and on a second one (rule 33 of docs/protocol.md). */
import type { BackupCopy, Machine, RecordedVolume, VolumeRecord } from '../core/record.ts'
import { backupsMissingFrom, copyOnServer, rankServers } from '../core/server-copies.ts'
import type { LocatedSnapshot, Snapshot } from '../core/snapshots.ts'
import { toErrorReason } from '../errors.ts'
import { changeIfCurrent } from '../kubernetes/records.ts'
import type { BackupServer, JobContext } from './backup-server.ts'
import { transferTimeoutMs, withDeadline } from './deadlines.ts'
import { findBackups } from './find-backups.ts'
import { receiveBackups } from './receive-backups.ts'

/** Replaces a machine's entries in a list of backups with the snapshots that its repository has now. */
export const withSnapshotsOf = (
  { id, name }: Machine,
  snapshots: readonly Snapshot[],
  backups: readonly LocatedSnapshot[],
): LocatedSnapshot[] => [
  ...backups.filter(({ server }) => server !== id),
  ...snapshots.map((snapshot) => ({ ...snapshot, server: id, store: 'server' as const, place: name })),
]

/**
 * Collects the claim's history from the other servers, and copies it to a second server. Failures are saved in the
 * volume's record, not thrown. The caller must have exclusive use of the claim's repository on this server.
 */
export async function copyToSecondServer(
  server: BackupServer,
  volume: RecordedVolume & { readonly machine?: string },
  job: JobContext,
): Promise<VolumeRecord> {
  const { claim, record, machine = null } = volume
  const { machines, self } = server.view()
  const servers = machines.filter(({ isServer }) => isServer)
  const ownServer = servers.find(({ id }) => id === self)
  const request = { claim, template: record?.template, isHandover: false, isUrgent: job.isUrgent }

  const listing = await findBackups(server, claim, job.signal, true)
  let backups: readonly LocatedSnapshot[] = listing.backups

  const hasNewest = ({ id }: Machine): boolean =>
    backups.some((one) => one.server === id && one.volume === volume.name && one.at === record?.backup?.at)

  const withTimeout = <T>(task: (signal: AbortSignal) => Promise<T>): Promise<T> =>
    withDeadline(server, transferTimeoutMs(volume), job.signal, task)

  // A server that has just become the backup server takes over the history.
  const history = ownServer === undefined ? [] : backupsMissingFrom(ownServer, backups)
  if (ownServer !== undefined && history.length > 0) {
    job.report('taking over its earlier backups')
    const failure = await withTimeout((signal) =>
      receiveBackups(server, { ...request, missing: history, copy: null }, { ...job, signal }),
    ).then((result) => {
      backups = withSnapshotsOf(ownServer, result.snapshots, backups)
      return result.failure
    }, toErrorReason)
    job.signal.throwIfAborted()
    if (failure !== null)
      server.log('warn', 'volume.failed', { claim, job: 'copy', message: failure.message })
  }

  let secondCopy: BackupCopy | undefined
  const otherServers = servers.filter(({ id }) => id !== self)
  for (const target of rankServers(otherServers, { record, machine }, backups)) {
    job.report(`copying it to ${target.name}`)
    const previous = { place: target.name, checkedAt: null, damage: null, ...copyOnServer(record, target) }
    const replication = {
      ...request,
      missing: backupsMissingFrom(target, backups),
      copy: { ...previous, fault: null },
    }

    try {
      const result = await withTimeout((signal) => server.call(target, 'replicate', replication, signal))
      backups = withSnapshotsOf(target, result.snapshots, backups)
      const copy = { ...previous, ...result.copy, fault: result.failure }
      const isSound = hasNewest(target) && copy.damage === null
      if (isSound || secondCopy === undefined) secondCopy = copy
      if (isSound) break
    } catch (error) {
      job.signal.throwIfAborted()
      secondCopy ??= { ...previous, fault: toErrorReason(error) }
    }
  }

  return await changeIfCurrent(server, volume, ({ backup, storedOn, keeper, copies }) => {
    // A server that could not be listed keeps the backup that it was known to have.
    const isUnlisted = ({ id, name }: Machine): boolean =>
      storedOn?.at === backup?.at &&
      storedOn?.servers.includes(id) === true &&
      listing.silent.some((failure) => failure.name === name)

    const ids = servers.filter((one) => hasNewest(one) || isUnlisted(one)).map(({ id }) => id)
    const ownCopy = ownServer && copyOnServer(record, ownServer)
    const place = server.localStore.locationName()
    return {
      storedOn: backup === null ? undefined : { at: backup.at, servers: ids },
      secondCopy,
      // If the backup server has left, this server takes its place.
      keeper: servers.some(({ id }) => id === keeper) ? keeper : self,
      copies: [{ place, checkedAt: null, damage: null, ...ownCopy, fault: null }, ...copies.slice(1)],
    }
  })
}
