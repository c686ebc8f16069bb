/** Plans a save, restore or move, and stores it as an order for the server that has the backups. */
import { randomUUID } from 'node:crypto'
import { joinNames } from '../../../core/base/join-names.ts'
import { Unanswered } from '../calls.ts'
import { backupServerOf, homeFor } from '../core/jobs.ts'
import type { FoundBackups, Planned, VolumeRequest } from '../core/listing.ts'
import { HOW } from '../core/policy.ts'
import { absence } from '../core/problems.ts'
import {
  awaitsRecovery,
  type ClusterView,
  isAlive,
  type LocalVolume,
  machineCalled,
  type Order,
} from '../core/record.ts'
import { chooseSnapshot } from '../core/snapshots.ts'
import { errorOf, VolumeError } from '../errors.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { podsUsing } from '../kubernetes/pods.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { type BackupServer, livingMachine } from './backup-server.ts'

/** The deadline for listing one repository. restic itself retries an unreachable bucket for 15 minutes. */
const LIST_MS = 60_000

const merged = (all: readonly FoundBackups[]): FoundBackups => ({
  backups: all.flatMap(({ backups }) => backups),
  silent: all.flatMap(({ silent }) => silent),
})
const unavailable = (name: string, error: unknown): FoundBackups => ({
  backups: [],
  silent: [{ name, why: errorOf(error).message }],
})

/** Lists a claim's backups in the stores of this server. */
export async function backupsHere(
  server: BackupServer,
  claim: string,
  ended: AbortSignal,
): Promise<FoundBackups> {
  const key = await server.key()
  const signal = AbortSignal.any([ended, AbortSignal.timeout(LIST_MS)])
  const lists = [server.own, ...server.external].map(async (store): Promise<FoundBackups> => {
    try {
      const repository = await store.find(key, claim)
      const all =
        repository === null ? [] : await server.tools.listSnapshots(repository, { signal, isUrgent: true })
      const where = { server: server.view().self, store: store.kind, place: store.place() }
      return { backups: all.map((one) => ({ ...one, ...where })), silent: [] }
    } catch (error) {
      return unavailable(store.place(), error)
    }
  })
  return merged(await Promise.all(lists))
}

/** Lists a claim's backups on all servers, since each may have its own folder. Copies on the servers' disks come first. */
export async function findBackups(
  server: BackupServer,
  claim: string,
  signal: AbortSignal,
): Promise<FoundBackups> {
  const servers = server.view().machines.filter(({ isServer }) => isServer)
  const lists = servers.map((peer) =>
    peer.alive
      ? server
          .call(peer, 'backups', { claim }, signal)
          .catch((error: unknown) => unavailable(peer.name, error))
      : unavailable(peer.name, new Unanswered(peer.name)),
  )
  const { backups, silent } = merged(await Promise.all(lists))
  return {
    backups: backups.toSorted((a, b) => Number(b.store === 'server') - Number(a.store === 'server')),
    silent: [...new Map(silent.map((one) => [one.name, one])).values()],
  }
}

export async function placeOrder(
  server: BackupServer,
  request: VolumeRequest,
  signal: AbortSignal,
): Promise<Planned> {
  const { kind, claim } = request
  const { volumes, unsaved } = await readInventory(server.api)
  const volume = volumes.find((one) => one.claim === claim)
  if (volume === undefined) {
    const other = unsaved.find(({ name }) => name === claim)
    throw other === undefined
      ? new VolumeError(
          `no claim ${claim} has a volume`,
          'see `muster volume list`; if the claim was deleted, apply its app again first',
        )
      : new VolumeError(`muster does not save ${claim}: ${other.why}`, 'use the tools of its storage')
  }
  const view = server.view()
  requireIdle(claim, volume.record?.order ?? null, view)
  if (kind !== 'restore') requireData(kind, volume, view)
  const to = kind === 'save' ? volume.machine : await targetOf(server, request, volume, volumes)
  const { backup, warnings } =
    kind === 'restore'
      ? await backupFor(server, request, volume, signal)
      : { backup: null, warnings: [] as string[] }
  const pods = kind === 'save' ? [] : await podsUsing(server.api, claim)
  const bare = pods.find(({ isBare, machine }) => isBare && machine !== null && isAlive(view, machine))
  if (bare !== undefined && !awaitsRecovery(volume, view))
    throw new VolumeError(
      `the pod ${bare.name} uses ${claim}, and nothing would start it again`,
      'delete that pod first',
    )
  const apart = volumes.filter(
    (other) =>
      other !== volume && other.machine !== to && pods.some(({ claims }) => claims.includes(other.claim)),
  )
  if (apart.length > 0)
    warnings.push(
      `its app also needs ${joinNames(apart.map((other) => other.claim))} on ${to}, and waits until then`,
    )
  if (machineCalled(view, volume.machine)?.alive === false)
    warnings.push(
      `if ${volume.machine} is only cut off, the app goes on there with the old data until it is back`,
    )

  const planned = {
    id: randomUUID(),
    from: volume.machine,
    to,
    backup,
    pods: pods.map(({ name }) => name),
    warnings,
  }
  if (request.dryRun) return planned
  const by = backup?.server ?? backupServerOf(volume, view)?.id ?? view.self
  // An older release would leave the order lying, and this call says so at once.
  for (const peer of view.machines.filter(({ id }) => id === by))
    await server.call(peer, 'wake', null, signal)
  const order: Order = {
    id: planned.id,
    kind,
    step: 'ordered',
    by,
    at: server.clock.now(),
    cluster: view.cluster,
    to,
    snapshot: backup,
    object: volume.object,
    progress: 'beginning',
  }
  await changeRecord(server, volume, (record) => {
    // An earlier attempt stored the order, but its response was lost.
    if ([record.order?.id, record.outcome?.id].includes(order.id)) return {}
    requireIdle(claim, record.order, view)
    // Another order may have begun and ended while this one was planned.
    if (record.outcome?.id !== volume.record?.outcome?.id)
      throw new VolumeError(`${claim} has just changed`, 'try again')
    return { order }
  })
  server.log('info', 'volume.ordered', { claim, kind, to })
  // Other servers may have a job to abort. If this call fails, they see the order in their next pass.
  for (const peer of view.machines.filter(({ isServer, alive }) => isServer && alive))
    void server.call(peer, 'wake', null, AbortSignal.timeout(LIST_MS)).catch(() => undefined)
  return planned
}

/** A swap waits for its machine without end, so a restore on another may take its place. */
function requireIdle(claim: string, order: Order | null, view: ClusterView): void {
  if (order === null || (order.step === 'swap' && !isAlive(view, order.to))) return
  throw new VolumeError(
    `a ${order.kind} of ${claim} is under way: ${order.progress}`,
    '`muster volume list` shows when it has ended',
  )
}

function requireData(kind: 'save' | 'move', volume: LocalVolume, view: ClusterView): void {
  const cannot = `cannot ${kind} ${volume.claim}`
  if (awaitsRecovery(volume, view))
    throw new VolumeError(`${cannot}: its data is not back yet`, 'see `muster volume list`')
  const away = absence(volume, view)
  if (away !== null) throw new VolumeError(`${cannot}: ${away.message}`, away.hint)
  if (kind === 'save' && volume.policy.method === null)
    throw new VolumeError(`${cannot}: it has the annotation ${HOW}: none`, 'remove that annotation')
}

async function targetOf(
  server: BackupServer,
  { kind, to }: VolumeRequest,
  volume: LocalVolume,
  all: readonly LocalVolume[],
): Promise<string> {
  const view = server.view()
  const ready = (await server.api.nodes()).filter(({ name, ready }) => ready && isAlive(view, name))
  const usable = ready
    .filter(
      ({ isCordoned, taints }) => !isCordoned && taints.every(({ effect }) => effect === 'PreferNoSchedule'),
    )
    .map(({ name }) => name)
  const stays = kind === 'restore' && isAlive(view, volume.machine)
  const target = to ?? (stays ? volume.machine : homeFor(volume, all, usable))
  if (target === null) throw new VolumeError('no other machine takes pods now', 'see `kubectl get nodes`')
  if (kind === 'move' && target === volume.machine)
    throw new VolumeError(`${volume.claim} is on ${target} already`, 'see `muster volume list`')
  if (machineCalled(view, target) === null)
    throw new VolumeError(`no machine is called ${target}`, 'see `muster node list`')
  // Manually created volumes often have the same path on each machine.
  const there = all.find(
    (other) =>
      other !== volume && other.path === volume.path && (other.record?.order?.to ?? other.machine) === target,
  )
  if (there !== undefined)
    throw new VolumeError(
      `on ${target}, ${volume.path} is the volume of ${there.claim}`,
      'choose another machine',
    )
  livingMachine(server, target)
  if (!ready.some(({ name }) => name === target))
    throw new VolumeError(`${target} is not ready for pods`, 'see `kubectl get nodes`')
  return target
}

async function backupFor(
  server: BackupServer,
  request: VolumeRequest,
  { claim, machine, record }: LocalVolume,
  signal: AbortSignal,
) {
  const { backups, silent } = await findBackups(server, claim, signal)
  const cluster = record?.cluster ?? server.view().cluster
  const backup = chooseSnapshot(backups, request, cluster)
  const warnings = silent
    .filter(({ name }) => name !== machine)
    .map(({ name, why }) => `the backups on ${name} are not known: ${why}`)
  if (backup === null)
    throw new VolumeError(
      [`no backup of ${claim} ${backups.length > 0 ? 'is that old' : 'was found'}`, ...warnings].join('; '),
      backups.length > 0
        ? `see \`muster volume list ${claim}\``
        : 'check that the servers have the folder or bucket in their configuration; to begin without data, delete the claim',
    )
  if (chooseSnapshot(backups, { ...request, live: true }, cluster) !== backup)
    warnings.push('there is a newer live copy, which --live takes')
  return { backup, warnings }
}
