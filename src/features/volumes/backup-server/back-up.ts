/** One backup of one volume: to this server, and from here to the folder and the bucket. */

import { inMebibytes } from '../../../host/base/files/free-space.ts'
import { COMMAND, type Method } from '../core/policy.ts'
import type { Copy, LocalVolume, VolumeRecord } from '../core/record.ts'
import { DAY_MS, expiredSnapshots } from '../core/snapshots.ts'
import { errorOf, VolumeError } from '../errors.ts'
import { podsUsing } from '../kubernetes/pods.ts'
import { changeRecord, recordName } from '../kubernetes/records.ts'
import { copySnapshots, forgetAndPrune, listSnapshots, type Repository, readBack } from '../restic.ts'
import { NoRoom, requireRoom, withinRoom } from '../room.ts'
import { type BackupServer, livingMachine, type Work } from './backup-server.ts'
import { lend } from './rest-server.ts'
import type { Store } from './stores.ts'

/** Each day. In a month that reads three quarters of the data. */
const READ_BACK_PERCENT = 5

/** @throws if this server did not get the backup. What else went wrong is in the record */
export async function backUp(
  keeper: BackupServer,
  volume: LocalVolume,
  method: Method,
  work: Work,
): Promise<VolumeRecord> {
  const change = (fields: Partial<VolumeRecord>) => changeRecord(keeper, volume, () => fields)
  // A backup of the datastore that has the record must have the key, too.
  await keeper.key()
  const triedAt = Date.now()
  const before = await change({})
  const copyIn = (store: Store): Copy => ({
    place: store.place(),
    checkedAt: null,
    damage: null,
    ...before.copies.find(({ place }) => place === store.place()),
    fault: null,
  })
  const { repository, backup } = await saveHere(keeper, volume, method, work).catch(
    async (error: unknown) => {
      if (!work.signal.aborted) await change({ triedAt, fault: errorOf(error) })
      throw error
    },
  )
  // Until the other places have it, the record names only their troubles.
  const troubled = before.copies.filter(
    ({ place, fault, damage }) => place !== keeper.own.place() && (fault ?? damage) !== null,
  )
  await change({
    triedAt,
    backup,
    keeper: keeper.site().self,
    fault: null,
    copies: [copyIn(keeper.own), ...troubled],
  })
  const copies = [await tend(keeper, keeper.own, repository, copyIn(keeper.own), work)]
  for (const store of keeper.external) {
    try {
      work.say(`copying it to ${store.place()}`)
      const there = await copyTo(store, repository, keeper, volume.claim, work)
      copies.push(await tend(keeper, store, there, copyIn(store), work))
    } catch (error) {
      work.signal.throwIfAborted()
      copies.push({ ...copyIn(store), fault: errorOf(error) })
    }
  }
  return await change({ copies })
}

export async function saveHere(keeper: BackupServer, volume: LocalVolume, method: Method, work: Work) {
  const { claim, machine, path, name, record } = volume
  const holder = livingMachine(keeper, machine)
  const state = await keeper.call(holder, 'look', { path }, work.signal)
  const restore = `run \`muster volume restore ${claim}\``
  if (state === 'missing') throw new VolumeError(`${machine} has no directory ${path}`, restore)
  // On a new disk the kubelet may have made an empty one, which must not become the newest backup.
  if (state === 'unknown' && record?.backup)
    throw new VolumeError(
      `${path} on ${machine} is not the directory that was saved before`,
      `${restore}; or, if it has the right data, \`kubectl -n kube-system delete configmap ${recordName(name)}\``,
    )
  const repository = await keeper.own
    .findOrCreate(await keeper.key(), claim, work)
    .catch((error: unknown) => {
      const { message, hint } = errorOf(error)
      throw new VolumeError(`on ${keeper.own.place()}, ${message}`, hint)
    })
  const doing = `saving it to ${keeper.own.place()}`
  work.say(doing)
  // restic takes whole seconds.
  const about = {
    at: 1_000 * Math.floor(Date.now() / 1_000),
    machine,
    volume: name,
    cluster: keeper.site().cluster,
  }
  if (method.kind === 'dump') await dump(keeper, claim, method.command, work.signal)
  const terms = {
    host: keeper.host(),
    mayAppend: true,
    signal: work.signal,
    onBytes: (sum: number) => work.say(`${doing}: ${inMebibytes(sum)}`),
  }
  const { given, snapshot } = await makingRoom(keeper, keeper.own, repository, work, () =>
    lend(repository, terms, (lent, signal) =>
      keeper.call(holder, 'save', { path, repository: lent, method, about, isUrgent: work.isUrgent }, signal),
    ),
  )
  if (snapshot === null) throw new Error(`${machine} has sent no backup`)
  keeper.log('info', 'volume.saved', {
    claim,
    kind: given.kind,
    bytes: given.bytes,
    pausedMs: given.pausedMs,
  })
  return { repository, snapshot, backup: { ...given, at: about.at } }
}

async function dump(
  { api, exec }: BackupServer,
  claim: string,
  command: string,
  signal: AbortSignal,
): Promise<void> {
  const [container] = (await podsUsing(api, claim)).flatMap(({ writer }) => writer ?? [])
  if (container === undefined)
    throw new VolumeError(
      'no pod runs that could make its dump',
      `start the app, or remove the annotation ${COMMAND}`,
    )
  await exec(container, command, signal)
}

async function copyTo(
  store: Store,
  from: Repository,
  keeper: BackupServer,
  claim: string,
  work: Work,
): Promise<Repository> {
  const there = await store.findOrCreate(await keeper.key(), claim, work)
  const copy = (signal: AbortSignal) => copySnapshots(from, there, [], { ...work, signal })
  if (store.kind === 'bucket') await copy(work.signal)
  else
    await makingRoom(keeper, store, there, work, () => withinRoom(there.address, 'backup', work.signal, copy))
  return there
}

/** If the job runs out of room, what it wrote and what has expired is deleted, so that the next attempt may fit. */
async function makingRoom<T>(
  keeper: BackupServer,
  store: Store,
  repository: Repository,
  work: Work,
  job: () => Promise<T>,
): Promise<T> {
  try {
    // No app is paused for a backup that cannot begin.
    await requireRoom(repository.address, 0, 'backup')
    return await job()
  } catch (error) {
    if (!(error instanceof NoRoom)) throw error
    await thinOut(keeper, store, repository, work)
    throw new VolumeError(`on ${keeper.own.place()}, ${error.message}`, error.hint)
  }
}

/** Keys that may not delete protect a bucket well, so a failure is only logged. */
async function thinOut(
  { log }: BackupServer,
  store: Store,
  repository: Repository,
  work: Work,
): Promise<void> {
  try {
    const ids = expiredSnapshots(await listSnapshots(repository, work)).map(({ id }) => id)
    const isTight =
      store.kind !== 'bucket' &&
      (await requireRoom(repository.address, 2 ** 30, 'backup').then(
        () => false,
        () => true,
      ))
    await forgetAndPrune(repository, ids, isTight, work)
  } catch (error) {
    work.signal.throwIfAborted()
    log('warn', 'volume.not-pruned', { place: store.place(), message: errorOf(error).message })
  }
}

/** Reads a repository back and thins it out, once a day. A damaged one is also read when a person saves. */
async function tend(
  keeper: BackupServer,
  store: Store,
  repository: Repository,
  copy: Copy,
  work: Work,
): Promise<Copy> {
  const checkedAt = Date.now()
  const isDamaged = copy.damage !== null
  if (Math.abs(checkedAt - (copy.checkedAt ?? 0)) < DAY_MS && !(isDamaged && work.isUrgent)) return copy
  work.say(`reading it back from ${store.place()}`)
  try {
    // Another random part would miss the damage, and call the repository sound.
    await readBack(repository, isDamaged ? 100 : READ_BACK_PERCENT, work)
  } catch (error) {
    work.signal.throwIfAborted()
    return { ...copy, checkedAt, damage: errorOf(error).message }
  }
  await thinOut(keeper, store, repository, work)
  return { ...copy, checkedAt, damage: null }
}
