/** Backs up one volume to this server, and copies the backup to the folder and the bucket. */

import { inMebibytes } from '../../../host/base/files/free-space.ts'
import type { Method } from '../core/policy.ts'
import type { Copy, LocalVolume, VolumeRecord } from '../core/record.ts'
import { DAY_MS, expiredSnapshots } from '../core/snapshots.ts'
import { errorOf, VolumeError } from '../errors.ts'
import { changeRecord, recordName } from '../kubernetes/records.ts'
import type { Repository } from '../restic.ts'
import { NoRoom } from '../room.ts'
import { type BackupServer, livingMachine, type Work } from './backup-server.ts'
import { dump } from './dump.ts'
import type { Store } from './stores.ts'

/** The share of the data that the daily check reads. That covers about three quarters of it in a month. */
const READ_BACK_PERCENT = 5

/** @throws if this server did not get the backup. What else went wrong is in the record */
export async function backUp(
  server: BackupServer,
  volume: LocalVolume,
  method: Method,
  work: Work,
): Promise<VolumeRecord> {
  const change = (fields: Partial<VolumeRecord>) => changeRecord(server, volume, () => fields)
  // Create the key first: a datastore backup that contains the record must also contain the key.
  await server.key()
  const triedAt = server.clock.now()
  const before = await change({})
  const copyIn = (store: Store): Copy => ({
    place: store.place(),
    checkedAt: null,
    damage: null,
    ...before.copies.find(({ place }) => place === store.place()),
    fault: null,
  })
  const { repository, backup } = await saveHere(server, volume, method, work).catch(
    async (error: unknown) => {
      if (!work.signal.aborted) await change({ triedAt, fault: errorOf(error) })
      throw error
    },
  )
  // Until the other places have it, the record names only their troubles.
  const troubled = before.copies.filter(
    ({ place, fault, damage }) => place !== server.own.place() && (fault ?? damage) !== null,
  )
  await change({
    triedAt,
    backup,
    keeper: server.view().self,
    fault: null,
    copies: [copyIn(server.own), ...troubled],
  })
  const copies = [await maintain(server, server.own, repository, copyIn(server.own), work)]
  for (const store of server.external) {
    try {
      work.report(`copying it to ${store.place()}`)
      const there = await copyTo(store, repository, server, volume.claim, work)
      copies.push(await maintain(server, store, there, copyIn(store), work))
    } catch (error) {
      work.signal.throwIfAborted()
      copies.push({ ...copyIn(store), fault: errorOf(error) })
    }
  }
  return await change({ copies })
}

export async function saveHere(server: BackupServer, volume: LocalVolume, method: Method, work: Work) {
  const { claim, machine, path, name, record } = volume
  const source = livingMachine(server, machine)
  const state = await server.call(source, 'look', { path }, work.signal)
  const restore = `run \`muster volume restore ${claim}\``
  if (state === 'missing') throw new VolumeError(`${machine} has no directory ${path}`, restore)
  // On a new disk the kubelet may have created an empty directory, which must not become the newest backup.
  if (state === 'unknown' && record?.backup)
    throw new VolumeError(
      `${path} on ${machine} is not the directory that was saved before`,
      `${restore}; or, if it has the right data, \`kubectl -n kube-system delete configmap ${recordName(name)}\``,
    )
  const repository = await server.own
    .findOrCreate(await server.key(), claim, work)
    .catch((error: unknown) => {
      const { message, hint } = errorOf(error)
      throw new VolumeError(`on ${server.own.place()}, ${message}`, hint)
    })
  const doing = `saving it to ${server.own.place()}`
  work.report(doing)
  // restic takes whole seconds.
  const about = {
    at: 1_000 * Math.floor(server.clock.now() / 1_000),
    machine,
    volume: name,
    cluster: server.view().cluster,
  }
  const applied = method.kind === 'dump' ? await dump(server, claim, method, work.signal) : method
  const terms = {
    host: server.host(),
    mayAppend: true,
    signal: work.signal,
    onBytes: (sum: number) => work.report(`${doing}: ${inMebibytes(sum)}`),
  }
  const { given, snapshot } = await makingRoom(server, server.own, repository, work, () =>
    server.tools.lend(repository, terms, (lent, signal) =>
      server.call(
        source,
        'save',
        { path, repository: lent, method: applied, about, isUrgent: work.isUrgent },
        signal,
      ),
    ),
  )
  if (snapshot === null) throw new Error(`${machine} has sent no backup`)
  server.log('info', 'volume.saved', {
    claim,
    kind: given.kind,
    bytes: given.bytes,
    pausedMs: given.pausedMs,
  })
  return { repository, snapshot, backup: { ...given, at: about.at } }
}

async function copyTo(
  store: Store,
  from: Repository,
  server: BackupServer,
  claim: string,
  work: Work,
): Promise<Repository> {
  const there = await store.findOrCreate(await server.key(), claim, work)
  const copy = (signal: AbortSignal) => server.tools.copySnapshots(from, there, [], { ...work, signal })
  if (store.kind === 'bucket') await copy(work.signal)
  else
    await makingRoom(server, store, there, work, () =>
      server.tools.withinRoom(there.address, 'backup', work.signal, copy),
    )
  return there
}

/** Runs a job that writes to a repository. If the disk fills up, prunes the repository so that a retry may fit. */
async function makingRoom<T>(
  server: BackupServer,
  store: Store,
  repository: Repository,
  work: Work,
  job: () => Promise<T>,
): Promise<T> {
  try {
    // Check first, so that the app is not paused for a backup that cannot start.
    await server.tools.requireRoom(repository.address, 0, 'backup')
    return await job()
  } catch (error) {
    if (!(error instanceof NoRoom)) throw error
    await prune(server, store, repository, work)
    throw new VolumeError(`on ${server.own.place()}, ${error.message}`, error.hint)
  }
}

/** Deletes expired backups. A failure is only logged, because the bucket's credentials may deliberately forbid deletion. */
async function prune(server: BackupServer, store: Store, repository: Repository, work: Work): Promise<void> {
  try {
    const ids = expiredSnapshots(await server.tools.listSnapshots(repository, work)).map(({ id }) => id)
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

/** Checks and prunes a repository once a day. A damaged repository is also checked by `muster volume save`. */
async function maintain(
  server: BackupServer,
  store: Store,
  repository: Repository,
  copy: Copy,
  work: Work,
): Promise<Copy> {
  const checkedAt = server.clock.now()
  const isDamaged = copy.damage !== null
  if (Math.abs(checkedAt - (copy.checkedAt ?? 0)) < DAY_MS && !(isDamaged && work.isUrgent)) return copy
  work.report(`reading it back from ${store.place()}`)
  try {
    // Another random sample could miss the known damage, so read everything.
    await server.tools.readBack(repository, isDamaged ? 100 : READ_BACK_PERCENT, work)
  } catch (error) {
    work.signal.throwIfAborted()
    return { ...copy, checkedAt, damage: errorOf(error).message }
  }
  await prune(server, store, repository, work)
  return { ...copy, checkedAt, damage: null }
}
