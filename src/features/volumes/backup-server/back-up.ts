/** Backs up a pod's volumes to this server, and copies the backups to a second server, the backup directory and the S3 bucket. */

import { randomUUID } from 'node:crypto'
import { formatMebibytes } from '../../../host/base/files/free-space.ts'
import { OlderReleaseError, type VolumeCallRequest } from '../calls.ts'
import type { VolumeSet } from '../core/claim-sets.ts'
import { selectBackupServer } from '../core/jobs.ts'
import type { BackupMethod } from '../core/policy.ts'
import { copiedTimes } from '../core/protection.ts'
import {
  type BackupCopy,
  findDamage,
  isHealthyCopy,
  type LocalVolume,
  locationsWithNewestBackup,
  type Machine,
  type RecordedVolume,
  type VolumeRecord,
} from '../core/record.ts'
import { needsServerCopy } from '../core/server-copies.ts'
import type { Snapshot } from '../core/snapshots.ts'
import { hasShrunk, newestFirst, serialOf } from '../core/snapshots.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { changeIfCurrent, changeRecord, recordName } from '../kubernetes/records.ts'
import type { Repository } from '../restic.ts'
import { type BackupServer, type JobContext, requireAliveMachine, wakeServers } from './backup-server.ts'
import { transferTimeoutMs, whileResponding, withDeadline } from './deadlines.ts'
import { runDumpCommand } from './dump.ts'
import { findBackups } from './find-backups.ts'
import {
  checkAndPrune,
  ensureLocalRepository,
  isCheckDue,
  readableSnapshotsOf,
  withPruneOnFullDisk,
} from './repositories.ts'
import { copyToSecondServer } from './second-copy.ts'
import type { BackupStore } from './stores.ts'

/** The deadline for transferring all the volumes. */
export const totalTimeoutMs = (volumes: readonly LocalVolume[]): number =>
  volumes.reduce((sum, volume) => sum + transferTimeoutMs(volume), 0)

/**
 * Backs up the volumes of one machine at the same moment. Errors of further copies and of integrity checks are saved in
 * the volumes' records, not thrown.
 * @throws if this server did not get all backups, or if no repository can read a deleted claim's final backup back
 */
export async function backUpVolumes(
  server: BackupServer,
  volumes: VolumeSet,
  job: JobContext,
): Promise<void> {
  const triedAt = server.clock.now()
  const isFinal = volumes[0].record?.order?.isFinal === true
  const saved = await withDeadline(server, totalTimeoutMs(volumes), job.signal, (signal) =>
    saveToLocalRepositories(server, volumes, isFinal, { ...job, signal }),
  ).catch(async (error: unknown) => {
    for (const volume of job.signal.aborted ? [] : volumes) {
      await changeIfCurrent(server, volume, () => ({ triedAt, fault: toErrorReason(error) }))
    }
    throw error
  })

  const backedUpWith = volumes.length > 1 ? volumes.map(({ claim }) => claim) : undefined
  const recorded = await Array.fromAsync(saved, async (one) => ({
    ...one,
    record: await recordBackup(server, one, { triedAt, backedUpWith }),
  }))

  let damage: string | null = null
  for (const { volume, repository, record } of recorded) {
    const updatedRecord = await checkAndCopy(server, volume, repository, record, job)
    damage ??= findDamage(updatedRecord)
  }
  if (isFinal && damage !== null) {
    throw new VolumeError(
      damage,
      'move the damaged repository aside (docs/volumes-in-detail.md gives its path)',
    )
  }
}

/** Makes a saved snapshot the volume's newest backup. */
async function recordBackup(
  server: BackupServer,
  { volume, repository, backup, baseline }: SavedVolume,
  fields: Pick<VolumeRecord, 'triedAt' | 'backedUpWith'>,
): Promise<VolumeRecord> {
  const previousCopies = volume.record?.copies ?? []
  const secondCopy = volume.record?.secondCopy
  const localCopy = buildCopyState(server.localStore, [
    ...previousCopies,
    ...(secondCopy ? [secondCopy] : []),
  ])
  // Keep only the off-site locations that have an error, so that their errors stay visible. The other off-site
  // locations are listed again once the new backup has been copied to them. The first copy is the backup server's.
  const failingCopies = previousCopies
    .slice(1)
    .filter(({ fault: error, damage }) => (error ?? damage) !== null)
  const template = await server.tools.readTemplate(repository).catch(() => volume.record?.template)

  return await changeIfCurrent(server, volume, (current) => ({
    ...fields,
    backup,
    baseline,
    keeper: server.view().self,
    template,
    full: {},
    fault: null,
    copies: [localCopy, ...failingCopies],
    storedOn: { at: backup.at, servers: [server.view().self] },
    // If the second server has become the backup server, the two swap their roles.
    secondCopy: secondCopy?.place === localCopy.place ? previousCopies[0] : secondCopy,
    copiedAt: copiedTimes(current),
    ...(current.order?.isFinal && { hasFinalBackup: true }),
  }))
}

/**
 * Checks the repository that has just got a backup, and copies that backup to the other locations.
 * @param volume the volume with its record from before the backup
 */
async function checkAndCopy(
  server: BackupServer,
  volume: LocalVolume,
  repository: Repository,
  record: VolumeRecord,
  job: JobContext,
): Promise<VolumeRecord> {
  const isFinal = record.order?.isFinal === true
  const localCopy = buildCopyState(server.localStore, record.copies)
  const checkedCopy = await checkAndPrune(server, server.localStore, repository, localCopy, job, isFinal)
  const checkedRecord = { ...record, copies: [checkedCopy, ...record.copies.slice(1)] }
  return await copyOffSite(
    server,
    { ...volume, record: await copyToSecondServer(server, { ...volume, record: checkedRecord }, job) },
    [checkedCopy, ...(volume.record?.copies ?? [])],
    job,
  )
}

const buildCopyState = (store: BackupStore, copies: readonly BackupCopy[]): BackupCopy => ({
  place: store.locationName(),
  checkedAt: null,
  damage: null,
  ...copies.find(({ place }) => place === store.locationName()),
  fault: null,
})

/** Makes the copies of a volume's newest backup that are missing, on a second server and off site. */
export async function makeMissingCopies(
  server: BackupServer,
  volume: RecordedVolume,
  job: JobContext,
): Promise<void> {
  const record = needsServerCopy(volume.record, server.view())
    ? await copyToSecondServer(server, volume, job)
    : volume.record

  // Do not contact the off-site locations each time that only the second server is retried.
  const locations = locationsWithNewestBackup(record)
  const isOffSiteComplete =
    record?.copies.slice(1).every(isHealthyCopy) &&
    server.view().offSiteLocations.every((location) => locations.includes(location))
  if (!isOffSiteComplete) await copyOffSite(server, { ...volume, record }, record?.copies ?? [], job)
}

/**
 * Copies a volume's backups from this server to the off-site destinations.
 * @param previousCopies the previous state of each destination, including its last integrity check
 */
export async function copyOffSite(
  server: BackupServer,
  volume: RecordedVolume,
  previousCopies: readonly BackupCopy[],
  job: JobContext,
): Promise<VolumeRecord> {
  const { claim, record } = volume
  const { tools } = server
  const key = await server.key()

  /** Looks for the newest backup as a restore does. Returns its repository, or null if the store does not list it. */
  const findNewest = async (store: BackupStore, jobOptions: JobContext): Promise<Repository | null> => {
    const repository = await store.find(key, claim)
    if (repository === null) return null
    const snapshots = await tools.listSnapshots(repository, jobOptions).catch(readableSnapshotsOf)
    return snapshots.some(({ at }) => at === record?.backup?.at) ? repository : null
  }

  const copies = [buildCopyState(server.localStore, previousCopies)]

  const copyTo = async (store: BackupStore, signal: AbortSignal): Promise<BackupCopy> => {
    const limitedJob = { ...job, signal }
    const sourceRepository = await findNewest(server.localStore, limitedJob)
    if (sourceRepository === null) {
      throw new VolumeError(
        `${server.localStore.locationName()} no longer has the volume’s newest backup`,
        `run \`muster volume save ${claim}\` to create a new backup`,
      )
    }

    const targetRepository = await store.findOrCreate(key, claim, limitedJob, sourceRepository)

    const copy = (signal: AbortSignal) =>
      tools.copySnapshots(sourceRepository, targetRepository, [], { ...job, signal })

    if (store.kind === 'bucket') {
      await copy(signal)
    } else {
      await withPruneOnFullDisk(server, store, targetRepository, limitedJob, () =>
        tools.withinRoom(targetRepository.address, 'backup', signal, copy),
      )
    }

    if ((await findNewest(store, limitedJob)) === null) {
      throw new VolumeError(
        'the backup was copied, but is not listed there, so a recovery would not find it',
        'check that the folder or bucket keeps and lists all files under `volumes/`',
      )
    }
    const isLastCopy = record?.order?.isFinal === true && !copies.some(isHealthyCopy)
    return await checkAndPrune(
      server,
      store,
      targetRepository,
      buildCopyState(store, previousCopies),
      limitedJob,
      isLastCopy,
    )
  }

  for (const store of server.offSiteStores.filter(({ locationName }) =>
    server.view().offSiteLocations.includes(locationName()),
  )) {
    job.report(`copying it to ${store.locationName()}`)
    const copying = withDeadline(server, transferTimeoutMs(volume), job.signal, (deadline) =>
      whileResponding(server, store, claim, deadline, (signal) => copyTo(store, signal)),
    )
    copies.push(
      await copying.catch((error: unknown) => ({
        ...buildCopyState(store, previousCopies),
        fault: toErrorReason(error),
      })),
    )
    job.signal.throwIfAborted()
  }

  return await changeIfCurrent(server, volume, () => ({ copies }))
}

/** Returns the machine to back up a volume from. Throws if the volume's directory is missing or has been replaced. */
export async function requireSourceMachine(
  server: BackupServer,
  volume: LocalVolume,
  signal: AbortSignal,
): Promise<Machine> {
  const { claim, machine, path, name, record } = volume
  const source = requireAliveMachine(server, machine)
  const state = await server.call(source, 'look', { path }, signal)
  const restoreHint = `check that its disk is mounted. Only if the data is lost, run \`muster volume restore ${claim}\``
  if (state === 'missing') {
    throw new VolumeError(`cannot back up the volume: ${machine} has no directory ${path}`, restoreHint)
  }
  // Refuse if the volume's directory has been replaced since the last backup. After a disk swap, for example, the
  // kubelet creates an empty directory, which must not become the newest backup.
  if (state === 'unknown' && record?.backup) {
    throw new VolumeError(
      `${path} on ${machine} is not the directory that was saved before, so muster does not back it up: an empty replacement directory must not become the volume’s newest backup`,
      `${restoreHint}. If the directory already has the correct data, reset its backup record instead with \`muster kubectl -n kube-system delete configmap ${recordName(name)}\` (on a server, plain kubectl)`,
    )
  }
  return source
}

/** A snapshot in this server's repository. */
export type SavedVolume = Awaited<ReturnType<typeof uploadVolume>>

/**
 * Saves snapshots of one machine's volumes to this server's repositories, without recording them as the newest backups.
 * @param isStopped true if no pod runs, so that the volumes' backup methods do not apply
 */
export async function saveToLocalRepositories(
  server: BackupServer,
  volumes: readonly LocalVolume[],
  isStopped: boolean,
  job: JobContext,
): Promise<SavedVolume[]> {
  // Create the encryption key first, so that any datastore backup that mentions this volume backup also has its key.
  await server.key()
  const moment = volumes.length > 1 ? randomUUID() : undefined
  // Round down, because restic accepts snapshot times only in whole seconds.
  const at = 1_000 * Math.floor(server.clock.now() / 1_000)

  const uploads: Upload[] = []
  for (const volume of volumes) {
    const { claim, machine, name, policy } = volume
    const method = isStopped ? ({ kind: 'stopped' } as const) : policy.method
    if (method === null) throw new Error(`an annotation on ${claim} disables its backups`)

    const repository = await ensureLocalRepository(server, volume, job)
    job.report(`saving it to ${server.localStore.locationName()}`)
    const about = {
      ...(await reserveNextSerial(server, volume, at, job.signal)),
      machine,
      volume: name,
      cluster: server.view().cluster,
      ...(moment !== undefined && { moment }),
    }
    const source = await requireSourceMachine(server, volume, job.signal)
    const applied = method.kind === 'dump' ? await runDumpCommand(server, claim, method, job.signal) : method
    uploads.push({ volume, repository, source, about, method: applied })
  }

  if (moment !== undefined) await captureTogether(server, uploads, moment, job)
  return await Array.fromAsync(uploads, (upload) => uploadVolume(server, upload, job))
}

interface Upload extends Pick<VolumeCallRequest<'save'>, 'about'> {
  readonly volume: LocalVolume
  readonly repository: Repository
  readonly source: Machine
  readonly method: BackupMethod
}

/** Has the machine copy the volumes that need a pause in a single one, with the longest of their limits. */
async function captureTogether(
  server: BackupServer,
  uploads: readonly Upload[],
  moment: string,
  { signal, isUrgent }: JobContext,
): Promise<void> {
  const paused = uploads.flatMap(({ source, volume: { path }, method }) =>
    method.kind === 'paused' ? { source, path, pauseMs: method.pauseMs } : [],
  )
  if (paused[0] === undefined) return

  const paths = paused.map(({ path }) => path)
  const pauseMs = Math.max(...paused.map((volume) => volume.pauseMs))
  await server
    .call(paused[0].source, 'capture', { paths, moment, pauseMs, isUrgent }, signal)
    .catch((error: unknown) => {
      // A machine with muster 0.10.0 pauses the app for each volume, and gives its snapshots no `moment`.
      if (!(error instanceof OlderReleaseError)) throw error
    })
}

async function uploadVolume(
  server: BackupServer,
  { volume, repository, source, method, about: snapshotInfo }: Upload,
  job: JobContext,
) {
  const { claim, machine, path } = volume
  const progressText = `saving it to ${server.localStore.locationName()}`
  const accessOptions = {
    host: server.host(),
    mayAppend: true,
    signal: job.signal,
    onBytes: (totalBytes: number) => job.report(`${progressText}: ${formatMebibytes(totalBytes)}`),
  }

  const { given: saveResult, snapshot } = await withPruneOnFullDisk(
    server,
    server.localStore,
    repository,
    job,
    () =>
      server.tools.lend(repository, accessOptions, async (servedRepository, signal) => {
        const saved = await server.call(
          source,
          'save',
          {
            path,
            repository: servedRepository,
            method,
            about: snapshotInfo,
            isUrgent: job.isUrgent,
          },
          signal,
        )
        // Check that no other job has taken over the volume. If one has, this throws and the new snapshot is discarded.
        await changeIfCurrent(server, volume, () => ({}))
        return saved
      }),
  )
  if (snapshot === null) throw new Error(`${machine} did not upload a backup`)

  const { kind, bytes, pausedMs } = saveResult
  server.log('info', 'volume.saved', { claim, kind, bytes, pausedMs })
  const size = { bytes, baseline: snapshotInfo.baseline }
  return {
    volume,
    repository,
    snapshot,
    backup: { ...saveResult, at: snapshotInfo.at, isShrunk: hasShrunk(size) },
    baseline: baselineAfter(size),
  }
}

/** Returns the size with which the next backup is compared. A backup that has shrunk keeps the earlier baseline. */
const baselineAfter = (size: Pick<Snapshot, 'bytes' | 'baseline'>) =>
  hasShrunk(size) ? size.baseline : size.bytes

/**
 * Reserves the sequence number of a volume's next backup. Also finds the volume's earlier size, which is used to detect
 * that it has suddenly shrunk (rule 19 of docs/protocol.md).
 */
async function reserveNextSerial(server: BackupServer, volume: LocalVolume, at: number, signal: AbortSignal) {
  const { record, claim } = volume
  // Decide whether to trust the cached sequence number and size of the volume's last backup. A datastore restore can
  // make them stale, so they are also reread from restic once a day.
  const isCacheTrusted =
    record?.serial !== undefined &&
    record.baseline !== undefined &&
    !isCheckDue(server, buildCopyState(server.localStore, record.copies))
  const [newestSnapshot] = isCacheTrusted
    ? []
    : newestFirst((await findBackups(server, claim, signal)).backups)

  const { serial } = await changeIfCurrent(server, volume, (current) => ({
    serial: Math.max(
      at,
      (current.serial ?? current.backup?.at ?? 0) + 1,
      newestSnapshot ? serialOf(newestSnapshot) + 1 : 0,
    ),
  }))

  const baseline = record?.order?.acceptsSize
    ? 0
    : (record?.baseline ?? (newestSnapshot ? baselineAfter(newestSnapshot) : record?.backup?.bytes))
  return { at, serial, ...(baseline !== undefined && { baseline }) }
}

/**
 * Assigns the volumes' backups to another server, because this server's disk is full. Returns that server, or null if
 * all servers are full.
 */
export async function reassignBackupServer(
  server: BackupServer,
  [first, ...others]: VolumeSet,
): Promise<Machine | null> {
  const view = server.view()
  const { keeper, full, triedAt } = await changeRecord(server, first, (record) => {
    const full = { ...record.full, [view.self]: view.now }
    const nextServer = selectBackupServer({ ...first, record: { ...record, full } }, view)
    return nextServer === null || nextServer.id in full
      ? { full: {} }
      : { full, keeper: nextServer.id, triedAt: null }
  })
  for (const volume of others) await changeRecord(server, volume, () => ({ keeper, full, triedAt }))

  wakeServers(server)
  return view.machines.find(({ id }) => id === keeper && full?.[view.self] !== undefined) ?? null
}
