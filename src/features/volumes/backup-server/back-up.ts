/** Backs up one volume to this server, and copies the backup to the configured backup directory and S3 bucket. */

import { inMebibytes } from '../../../host/base/files/free-space.ts'
import { backupServerOf } from '../core/jobs.ts'
import type { Method } from '../core/policy.ts'
import { copiedTimes } from '../core/protection.ts'
import {
  type Copy,
  damageOf,
  isSound,
  type LocalVolume,
  type Machine,
  type RecordedVolume,
  type VolumeRecord,
} from '../core/record.ts'
import type { Snapshot } from '../core/snapshots.ts'
import { hasShrunk, newestFirst, serialOf } from '../core/snapshots.ts'
import { errorOf, VolumeError } from '../errors.ts'
import { changeIfCurrent, changeRecord, recordName } from '../kubernetes/records.ts'
import type { Repository } from '../restic.ts'
import { type BackupServer, livingMachine, type Work, wakeServers } from './backup-server.ts'
import { transferMs, whileResponding, withDeadline } from './deadlines.ts'
import { dump } from './dump.ts'
import { findBackups } from './find-backups.ts'
import { isCheckDue, maintain, makingRoom, ownRepository, readableOf } from './repositories.ts'
import type { Store } from './stores.ts'

/**
 * Backs up a volume. Errors of off-site copies and of integrity checks are saved in the volume's record, not thrown.
 * @throws if this server did not get the backup, or if no repository can read a deleted claim's final backup back
 */
export async function backUp(
  server: BackupServer,
  volume: LocalVolume,
  method: Method,
  work: Work,
): Promise<void> {
  const triedAt = server.clock.now()
  const { repository, backup, baseline } = await withDeadline(
    server,
    transferMs(volume),
    work.signal,
    (signal) => saveHere(server, volume, method, { ...work, signal }),
  ).catch(async (error: unknown) => {
    if (!work.signal.aborted) {
      await changeIfCurrent(server, volume, () => ({ triedAt, fault: errorOf(error) }))
    }
    throw error
  })
  const before = volume.record?.copies ?? []
  const own = copyIn(server.own, before)
  // Keep only the off-site locations that have an error, so that their errors stay visible. The other off-site
  // locations are listed again once the new backup has been copied to them.
  const troubled = before.slice(1).filter(({ fault, damage }) => (fault ?? damage) !== null)
  const template = await server.tools.readTemplate(repository).catch(() => volume.record?.template)
  const record = await changeIfCurrent(server, volume, (current) => ({
    triedAt,
    backup,
    baseline,
    keeper: server.view().self,
    template,
    full: {},
    fault: null,
    copies: [own, ...troubled],
    copiedAt: copiedTimes(current),
    ...(current.order?.isFinal && { hasFinalBackup: true }),
  }))
  const isFinal = record.order?.isFinal === true
  const checked = await maintain(server, server.own, repository, own, work, isFinal)
  const copied = await copyOffSite(server, { ...volume, record }, [checked, ...before], work)
  const damage = damageOf(copied)
  if (isFinal && damage !== null) {
    throw new VolumeError(damage, 'move the damaged repository aside (docs/volumes.md gives its path)')
  }
}

const copyIn = (store: Store, copies: readonly Copy[]): Copy => ({
  place: store.place(),
  checkedAt: null,
  damage: null,
  ...copies.find(({ place }) => place === store.place()),
  fault: null,
})

/**
 * Copies a volume's backups from this server to the off-site destinations.
 * @param before the previous state of each destination, including its last integrity check
 */
export async function copyOffSite(
  server: BackupServer,
  volume: RecordedVolume,
  before: readonly Copy[],
  work: Work,
): Promise<VolumeRecord> {
  const { claim, record } = volume
  const { tools } = server
  const key = await server.key()

  /** Looks for the newest backup as a restore does. Returns its repository, or null if the store does not list it. */
  const findNewest = async (store: Store, pace: Work): Promise<Repository | null> => {
    const repository = await store.find(key, claim)
    if (repository === null) return null
    const snapshots = await tools.listSnapshots(repository, pace).catch(readableOf)
    return snapshots.some(({ at }) => at === record?.backup?.at) ? repository : null
  }

  const copies = [copyIn(server.own, before)]

  const copyTo = async (store: Store, signal: AbortSignal): Promise<Copy> => {
    const limited = { ...work, signal }
    const from = await findNewest(server.own, limited)
    if (from === null) {
      throw new VolumeError(
        `${server.own.place()} no longer has the volume’s newest backup`,
        `run \`muster volume save ${claim}\` to create a new backup`,
      )
    }
    const to = await store.findOrCreate(key, claim, limited, from)
    const copy = (signal: AbortSignal) => tools.copySnapshots(from, to, [], { ...work, signal })
    if (store.kind === 'bucket') {
      await copy(signal)
    } else {
      await makingRoom(server, store, to, limited, () => tools.withinRoom(to.address, 'backup', signal, copy))
    }
    if ((await findNewest(store, limited)) === null) {
      throw new VolumeError(
        'the backup was copied, but is not listed there, so a recovery would not find it',
        'check that the folder or bucket keeps and lists all files under `volumes/`',
      )
    }
    const isLastCopy = record?.order?.isFinal === true && !copies.some(isSound)
    return await maintain(server, store, to, copyIn(store, before), limited, isLastCopy)
  }

  for (const store of server.external.filter(({ place }) => server.view().external.includes(place()))) {
    work.report(`copying it to ${store.place()}`)
    const copying = withDeadline(server, transferMs(volume), work.signal, (limited) =>
      whileResponding(server, store, claim, limited, (signal) => copyTo(store, signal)),
    )
    copies.push(
      await copying.catch((error: unknown) => ({ ...copyIn(store, before), fault: errorOf(error) })),
    )
    work.signal.throwIfAborted()
  }
  return await changeIfCurrent(server, volume, () => ({ copies }))
}

/** Returns the machine to back up a volume from. Throws if the volume's directory is missing or has been replaced. */
export async function sourceOf(
  server: BackupServer,
  volume: LocalVolume,
  signal: AbortSignal,
): Promise<Machine> {
  const { claim, machine, path, name, record } = volume
  const source = livingMachine(server, machine)
  const state = await server.call(source, 'look', { path }, signal)
  const restore = `run \`muster volume restore ${claim}\``
  if (state === 'missing') {
    throw new VolumeError(`cannot back up the volume: ${machine} has no directory ${path}`, restore)
  }
  // Refuse if the volume's directory has been replaced since the last backup. After a disk swap, for example, the
  // kubelet creates an empty directory, which must not become the newest backup.
  if (state === 'unknown' && record?.backup) {
    throw new VolumeError(
      `${path} on ${machine} is not the directory that was saved before, so muster does not back it up: an empty replacement directory must not become the volume’s newest backup`,
      `${restore}. If the directory already has the correct data, reset its backup record instead with \`muster kubectl -n kube-system delete configmap ${recordName(name)}\` (on a server, plain kubectl)`,
    )
  }
  return source
}

/** Saves a restic snapshot to this server's repository, without recording it as the volume's newest backup. */
export async function saveHere(server: BackupServer, volume: LocalVolume, method: Method, work: Work) {
  const { claim, machine, path, name } = volume
  // Create the encryption key first, so that any datastore backup that mentions this volume backup also has its key.
  await server.key()
  const repository = await ownRepository(server, volume, work)
  const doing = `saving it to ${server.own.place()}`
  work.report(doing)
  const about = {
    ...(await nextInSeries(server, volume, work.signal)),
    machine,
    volume: name,
    cluster: server.view().cluster,
  }
  const source = await sourceOf(server, volume, work.signal)
  const applied = method.kind === 'dump' ? await dump(server, claim, method, work.signal) : method
  const terms = {
    host: server.host(),
    mayAppend: true,
    signal: work.signal,
    onBytes: (sum: number) => work.report(`${doing}: ${inMebibytes(sum)}`),
  }
  const { given, snapshot } = await makingRoom(server, server.own, repository, work, () =>
    server.tools.lend(repository, terms, async (lent, signal) => {
      const saved = await server.call(
        source,
        'save',
        { path, repository: lent, method: applied, about, isUrgent: work.isUrgent },
        signal,
      )
      // Check that no other job has taken over the volume. If one has, this throws and the new snapshot is discarded.
      await changeIfCurrent(server, volume, () => ({}))
      return saved
    }),
  )
  if (snapshot === null) throw new Error(`${machine} did not upload a backup`)
  const { kind, bytes, pausedMs } = given
  server.log('info', 'volume.saved', { claim, kind, bytes, pausedMs })
  const size = { bytes, baseline: about.baseline }
  return {
    repository,
    snapshot,
    backup: { ...given, at: about.at, isShrunk: hasShrunk(size) },
    baseline: baselineAfter(size),
  }
}

const baselineAfter = (size: Pick<Snapshot, 'bytes' | 'baseline'>) =>
  hasShrunk(size) ? size.baseline : size.bytes

/**
 * Reserves the sequence number of a volume's next backup. Also finds the volume's earlier size, which is used to detect
 * that it has suddenly shrunk (rule 19 of docs/protocol.md).
 */
async function nextInSeries(server: BackupServer, volume: LocalVolume, signal: AbortSignal) {
  const { record, claim } = volume
  // Decide whether to trust the cached sequence number and size of the volume's last backup. muster 0.3.0 drops both
  // values, and a datastore restore can make them stale, so they are also reread from restic once a day.
  const isKnown =
    record?.serial !== undefined &&
    record.baseline !== undefined &&
    !isCheckDue(server, copyIn(server.own, record.copies))
  const [last] = isKnown ? [] : newestFirst((await findBackups(server, claim, signal)).backups)
  // Round down, because restic accepts snapshot times only in whole seconds.
  const at = 1_000 * Math.floor(server.clock.now() / 1_000)
  const { serial } = await changeIfCurrent(server, volume, (current) => ({
    serial: Math.max(at, (current.serial ?? current.backup?.at ?? 0) + 1, last ? serialOf(last) + 1 : 0),
  }))
  const baseline = record?.order?.acceptsSize
    ? 0
    : (record?.baseline ?? (last ? baselineAfter(last) : record?.backup?.bytes))
  return { at, serial, ...(baseline !== undefined && { baseline }) }
}

/**
 * Assigns a volume's backups to another server, because this server's disk is full. Returns that server, or null if all
 * servers are full.
 */
export async function passOver(server: BackupServer, volume: LocalVolume): Promise<Machine | null> {
  const view = server.view()
  const { keeper, full } = await changeRecord(server, volume, (record) => {
    const full = { ...record.full, [view.self]: view.now }
    const next = backupServerOf({ ...volume, record: { ...record, full } }, view)
    return next === null || next.id in full ? { full: {} } : { full, keeper: next.id, triedAt: null }
  })
  wakeServers(server)
  return view.machines.find(({ id }) => id === keeper && full?.[view.self] !== undefined) ?? null
}
