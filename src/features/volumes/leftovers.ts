/**
 * Finds unused data: backups of deleted PersistentVolumeClaims, directories that no claim uses, and old directories left
 * by restores and moves. It can also delete both kinds of directory.
 */

import * as z from 'zod'
import { isWithin } from '../../host/base/files/mounts.ts'
import { listObjects } from '../../host/distribution/kubernetes/objects.ts'
import { handleCall, type PeerCall, type PeerCallHandler, peerCall } from '../../host/net/rpc/call.ts'
import type { QueryPeer } from '../../host/net/rpc/peers.ts'
import { persistentVolumeSchema } from '../../host/observe/health/workload-schemas.ts'
import { copyRequestSchema } from './api.ts'
import { type BackupServer, requireAliveMachine } from './backup-server/backup-server.ts'
import { copyLister, type MachineCopies, pathsOn, requireCopy } from './backup-server/find-copies.ts'
import { type Directory, QUARANTINE_SUFFIX } from './core/copies.ts'
import { type NamedReason, namedReasonSchema } from './core/listing.ts'
import { claimSchema, type Machine, wholeObjectSchema } from './core/record.ts'
import { forwardError, toErrorReason, VolumeError } from './errors.ts'
import { readCopyHandler } from './get-file.ts'
import { deleteVolumeObject, VOLUMES_PATH } from './kubernetes/binding.ts'
import { readInventory } from './kubernetes/inventory.ts'
import { requireSettled } from './placement/reconcile.ts'
import type { Volumes } from './volumes.ts'

const LIST_TIMEOUT_MS = 90_000
const BRIEF_LIST_TIMEOUT_MS = 10_000
const ITEMS_MAX = 10_000
/**
 * The peer RPC that lists the PersistentVolumeClaims of which a server has backups, and the backup locations that it
 * could not read.
 */
const LIST_CLAIMS_CALL = peerCall({
  about: 'volume-claims',
  request: z.object({}),
  isForServers: true,
  item: claimSchema.or(namedReasonSchema),
})
const DISCARD_CALL = peerCall({
  about: 'volume-discard',
  request: copyRequestSchema.pick({ path: true }),
  item: z.never(),
  isForServers: true,
})

export const leftoverHandlers = (volumes: Volumes): PeerCallHandler[] => [
  handleCall(LIST_CLAIMS_CALL, () => volumes.withServer(listLocalClaims).catch(forwardError)),
  readCopyHandler,
  handleCall(DISCARD_CALL, ({ path }, signal) =>
    volumes.machine.discard(path, signal).then(() => [], forwardError),
  ),
]

async function listLocalClaims({
  localStore,
  offSiteStores,
  key,
}: BackupServer): Promise<(string | NamedReason)[]> {
  const lists = [localStore, ...offSiteStores].map(async (store) =>
    store.claims(await key()).then(
      (names) => names.filter((name) => claimSchema.safeParse(name).success),
      (error: unknown) => ({ name: store.locationName(), why: toErrorReason(error).message }),
    ),
  )
  return (await Promise.all(lists)).flat()
}

/** Sends an RPC to all machines in parallel. Returns their items, and in `silent` the machines whose call failed. */
async function callAllMachines<Item>(
  ask: QueryPeer,
  machines: readonly Machine[],
  call: PeerCall<object, Item>,
) {
  const signal = AbortSignal.timeout(LIST_TIMEOUT_MS)
  const items: { machine: string; item: Item }[] = []
  const silent: NamedReason[] = []

  const collect = async ({ id, name, alive }: Machine): Promise<void> => {
    if (!alive) throw new Error('it is unreachable')
    for await (const item of await ask(id, call, {}, signal)) {
      if (items.push({ machine: name, item: call.item.parse(item) }) > ITEMS_MAX) {
        throw new Error('the list is too long')
      }
    }
    signal.throwIfAborted()
  }

  await Promise.all(
    machines.map((machine) =>
      collect(machine).catch((error: unknown) =>
        silent.push({ name: machine.name, why: toErrorReason(error).message }),
      ),
    ),
  )
  return { items, silent }
}

/**
 * Lists the claims that have backups but no volume. `silent` lists the servers and locations that could not be read.
 */
export async function deletedClaims({ api, view }: BackupServer, ask: QueryPeer) {
  const { items, silent } = await callAllMachines(
    ask,
    view().machines.filter(({ isServer }) => isServer),
    LIST_CLAIMS_CALL,
  )

  const claims = new Set<string>()
  for (const { item } of items) {
    if (typeof item === 'string') claims.add(item)
    else if (silent.every(({ name }) => name !== item.name)) silent.push(item)
  }
  for (const { claim } of (await readInventory(api)).volumes) claims.delete(claim)
  return { claims: [...claims].sort(), silent }
}

/** Lists the set-aside (`copies`) and unclaimed directories of all machines. A brief list has no sizes. */
export async function listQuarantinedCopies(server: BackupServer, isBrief = false) {
  const listMachine = await copyLister(server)
  const signal = AbortSignal.timeout(isBrief ? BRIEF_LIST_TIMEOUT_MS : LIST_TIMEOUT_MS)
  const silent: NamedReason[] = []

  const lists = await Promise.all(
    server.view().machines.map(async (machine): Promise<MachineCopies> => {
      try {
        if (!machine.alive) throw new Error('it is unreachable')
        return await listMachine(machine, isBrief, signal)
      } catch (error) {
        silent.push({ name: machine.name, why: toErrorReason(error).message })
        return { copies: [], unclaimed: [] }
      }
    }),
  )
  return {
    copies: lists.flatMap(({ copies }) => copies),
    unclaimed: lists.flatMap(({ unclaimed }) => unclaimed),
    silent,
  }
}

export async function discardCopy(
  server: BackupServer,
  ask: QueryPeer,
  { machine, path }: z.infer<typeof copyRequestSchema>,
  signal: AbortSignal,
): Promise<object> {
  for (const volume of (await readInventory(server.api)).volumes) {
    if (isWithin(volume.path, path)) {
      throw new VolumeError(
        `cannot discard the directory: ${path} contains the volume of ${volume.claim} on ${volume.machine}`,
        volume.machine === machine
          ? 'that volume is in use: choose a directory from `muster volume list --set-aside`'
          : `muster cannot tell whether the machines share that storage; if they do not, delete the directory on ${machine} by hand`,
      )
    }
    // Refuse while an operation runs on the volume, because the renamed old directory may then be the
    // only copy of the data.
    const job = volume.record?.order
    if (job && (path.startsWith(`${volume.path}.`) || job.source?.path === path)) {
      throw new VolumeError(
        `cannot discard the directory while a backup, restore or move job is running on ${volume.claim}`,
        'wait until `muster volume list` shows that the job has ended, then try again',
      )
    }
  }

  if (QUARANTINE_SUFFIX.test(path)) await Array.fromAsync(await ask(machine, DISCARD_CALL, { path }, signal))
  else await discardUnclaimed(server, { machine, path }, signal)
  signal.throwIfAborted()
  server.log('info', 'volume.discarded', { machine, path })
  return {}
}

async function discardUnclaimed(
  server: BackupServer,
  directory: Directory,
  signal: AbortSignal,
): Promise<void> {
  const { api } = server
  const { machine, path, claim } = await requireCopy(server, directory, signal)
  // Just after a datastore restore, a claim's newest directory can still look unclaimed.
  if (claim !== undefined) await requireSettled(server, claim)

  const claimed = pathsOn(machine, (await readInventory(api)).directories)
  await server.call(requireAliveMachine(server, machine), 'discardUnclaimed', { path, claimed }, signal)

  // A PersistentVolume that is reserved for the claim would keep its app from ever starting again.
  for (const object of await listObjects(api, VOLUMES_PATH, wholeObjectSchema)) {
    const volume = persistentVolumeSchema.parse(object)
    if (volume.machine === machine && volume.path === path)
      await deleteVolumeObject(api, object, async () => undefined)
  }
}
