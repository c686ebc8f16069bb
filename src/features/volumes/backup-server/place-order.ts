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
  isAlive,
  type LocalVolume,
  machineCalled,
  type Order,
  type Site,
} from '../core/record.ts'
import { chooseSnapshot } from '../core/snapshots.ts'
import { errorOf, VolumeError } from '../errors.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { podsUsing } from '../kubernetes/pods.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { listSnapshots } from '../restic.ts'
import { type BackupServer, livingMachine } from './backup-server.ts'

/** For listing one repository. restic itself tries an unreachable bucket for a quarter of an hour. */
const LIST_MS = 60_000

const merged = (all: readonly FoundBackups[]): FoundBackups => ({
  backups: all.flatMap(({ backups }) => backups),
  silent: all.flatMap(({ silent }) => silent),
})
const silence = (name: string, error: unknown): FoundBackups => ({
  backups: [],
  silent: [{ name, why: errorOf(error).message }],
})

/** In the stores that this server reaches. */
export async function backupsHere(
  keeper: BackupServer,
  claim: string,
  ended: AbortSignal,
): Promise<FoundBackups> {
  const key = await keeper.key()
  const signal = AbortSignal.any([ended, AbortSignal.timeout(LIST_MS)])
  const lists = [keeper.own, ...keeper.external].map(async (store): Promise<FoundBackups> => {
    try {
      const repository = await store.find(key, claim)
      const all = repository === null ? [] : await listSnapshots(repository, { signal, isUrgent: true })
      const where = { server: keeper.site().self, store: store.kind, place: store.place() }
      return { backups: all.map((one) => ({ ...one, ...where })), silent: [] }
    } catch (error) {
      return silence(store.place(), error)
    }
  })
  return merged(await Promise.all(lists))
}

/** Asks all servers, since each may have a folder of its own. Copies on their disks come first. */
export async function findBackups(
  keeper: BackupServer,
  claim: string,
  signal: AbortSignal,
): Promise<FoundBackups> {
  const servers = keeper.site().machines.filter(({ isServer }) => isServer)
  const lists = servers.map((server) =>
    server.alive
      ? keeper
          .call(server, 'backups', { claim }, signal)
          .catch((error: unknown) => silence(server.name, error))
      : silence(server.name, new Unanswered(server.name)),
  )
  const { backups, silent } = merged(await Promise.all(lists))
  return {
    backups: backups.toSorted((a, b) => Number(b.store === 'server') - Number(a.store === 'server')),
    silent: [...new Map(silent.map((one) => [one.name, one])).values()],
  }
}

export async function placeOrder(
  keeper: BackupServer,
  request: VolumeRequest,
  signal: AbortSignal,
): Promise<Planned> {
  const { kind, claim } = request
  const { volumes, unsaved } = await readInventory(keeper.api)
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
  const site = keeper.site()
  requireIdle(claim, volume.record?.order ?? null, site)
  if (kind !== 'restore') requireData(kind, volume, site)
  const to = kind === 'save' ? volume.machine : await targetOf(keeper, request, volume, volumes)
  const { backup, warnings } =
    kind === 'restore'
      ? await backupFor(keeper, request, volume, signal)
      : { backup: null, warnings: [] as string[] }
  const pods = kind === 'save' ? [] : await podsUsing(keeper.api, claim)
  const bare = pods.find(({ isBare, machine }) => isBare && machine !== null && isAlive(site, machine))
  if (bare !== undefined && !awaitsRecovery(volume, site))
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
  if (machineCalled(site, volume.machine)?.alive === false)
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
  const by = backup?.server ?? backupServerOf(volume, site)?.id ?? site.self
  // An older release would leave the order lying, and this call says so at once.
  for (const server of site.machines.filter(({ id }) => id === by))
    await keeper.call(server, 'wake', null, signal)
  const order: Order = {
    id: planned.id,
    kind,
    step: 'ordered',
    by,
    at: Date.now(),
    cluster: site.cluster,
    to,
    snapshot: backup,
    object: volume.object,
    progress: 'beginning',
  }
  await changeRecord(keeper, volume, (record) => {
    // It was stored, and only the answer got lost.
    if ([record.order?.id, record.outcome?.id].includes(order.id)) return {}
    requireIdle(claim, record.order, site)
    // Another order may have begun and ended while this one was planned.
    if (record.outcome?.id !== volume.record?.outcome?.id)
      throw new VolumeError(`${claim} has just changed`, 'try again')
    return { order }
  })
  keeper.log('info', 'volume.ordered', { claim, kind, to })
  // One takes the order, and another may have a backup to end. Each would also find it at its next look.
  for (const server of site.machines.filter(({ isServer, alive }) => isServer && alive))
    void keeper.call(server, 'wake', null, AbortSignal.timeout(LIST_MS)).catch(() => undefined)
  return planned
}

/** A swap waits for its machine without end, so a restore on another may take its place. */
function requireIdle(claim: string, order: Order | null, site: Site): void {
  if (order === null || (order.step === 'swap' && !isAlive(site, order.to))) return
  throw new VolumeError(
    `a ${order.kind} of ${claim} is under way: ${order.progress}`,
    '`muster volume list` shows when it has ended',
  )
}

function requireData(kind: 'save' | 'move', volume: LocalVolume, site: Site): void {
  const cannot = `cannot ${kind} ${volume.claim}`
  if (awaitsRecovery(volume, site))
    throw new VolumeError(`${cannot}: its data is not back yet`, 'see `muster volume list`')
  const away = absence(volume, site)
  if (away !== null) throw new VolumeError(`${cannot}: ${away.message}`, away.hint)
  if (kind === 'save' && volume.policy.method === null)
    throw new VolumeError(`${cannot}: it has the annotation ${HOW}: none`, 'remove that annotation')
}

async function targetOf(
  keeper: BackupServer,
  { kind, to }: VolumeRequest,
  volume: LocalVolume,
  all: readonly LocalVolume[],
): Promise<string> {
  const site = keeper.site()
  const ready = (await keeper.api.nodes()).filter(({ name, ready }) => ready && isAlive(site, name))
  const usable = ready
    .filter(
      ({ isCordoned, taints }) => !isCordoned && taints.every(({ effect }) => effect === 'PreferNoSchedule'),
    )
    .map(({ name }) => name)
  const stays = kind === 'restore' && isAlive(site, volume.machine)
  const target = to ?? (stays ? volume.machine : homeFor(volume, all, usable))
  if (target === null) throw new VolumeError('no other machine takes pods now', 'see `kubectl get nodes`')
  if (kind === 'move' && target === volume.machine)
    throw new VolumeError(`${volume.claim} is on ${target} already`, 'see `muster volume list`')
  if (machineCalled(site, target) === null)
    throw new VolumeError(`no machine is called ${target}`, 'see `muster node list`')
  // Volumes that people make by hand often have the same path on each machine.
  const there = all.find(
    (other) =>
      other !== volume && other.path === volume.path && (other.record?.order?.to ?? other.machine) === target,
  )
  if (there !== undefined)
    throw new VolumeError(
      `on ${target}, ${volume.path} is the volume of ${there.claim}`,
      'choose another machine',
    )
  livingMachine(keeper, target)
  if (!ready.some(({ name }) => name === target))
    throw new VolumeError(`${target} is not ready for pods`, 'see `kubectl get nodes`')
  return target
}

async function backupFor(
  keeper: BackupServer,
  request: VolumeRequest,
  { claim, machine, record }: LocalVolume,
  signal: AbortSignal,
) {
  const { backups, silent } = await findBackups(keeper, claim, signal)
  const cluster = record?.cluster ?? keeper.site().cluster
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
