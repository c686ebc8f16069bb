/** Plans a backup, restore or move of a claim and the other claims of its pods, and stores it for a server to run. */

import { randomUUID } from 'node:crypto'
import { joinNames } from '../../../core/base/join-names.ts'
import { backupSetOf, subsetWith, type VolumeSet, volumesOfJob } from '../core/claim-sets.ts'
import type { Directory } from '../core/copies.ts'
import { selectBackupServer } from '../core/jobs.ts'
import type { PlannedOperation, VolumeRequest } from '../core/listing.ts'
import { BACKUP_ANNOTATION } from '../core/policy.ts'
import { machineUnavailableReason } from '../core/problems.ts'
import {
  awaitsRecovery,
  type ClusterView,
  isAlive,
  isCancellable,
  type LocalVolume,
  machineNamed,
} from '../core/record.ts'
import { VolumeError } from '../errors.ts'
import { requireEvictable } from '../kubernetes/budgets.ts'
import { readClaimSet } from '../kubernetes/claim-sets.ts'
import { type Inventory, readInventory } from '../kubernetes/inventory.ts'
import { podsUsingAny, type VolumePod } from '../kubernetes/pods.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { requireSettled } from '../placement/reconcile.ts'
import { previewOneWriter } from '../standby/one-writer.ts'
import { type BackupServer, requireAliveMachine, wakeServers } from './backup-server.ts'
import { type BackupSearch, type ChosenBackups, chooseBackups } from './choose-backups.ts'
import { chooseTarget } from './choose-target.ts'
import { otherClaimWarnings, requireCopy } from './find-copies.ts'
import { requireIdle, storeJob } from './store-job.ts'

/** What an operation does with the volumes of a set. */
interface Plan extends ChosenBackups {
  readonly to: string
  /** The volumes that stay on their machines, because neither their data nor a backup is available. */
  readonly leftBehind: readonly LocalVolume[]
  readonly pods: readonly VolumePod[]
}

/**
 * Plans a volume backup, restore or move, and stores the request for a server to execute. A request of the kind `cancel`
 * cancels the volume's current job instead.
 * @param isAutomatic true if no user is watching; doubts about which backup to restore are then errors, not warnings
 */
export async function submitVolumeRequest(
  server: BackupServer,
  request: VolumeRequest,
  signal: AbortSignal,
  isAutomatic = false,
): Promise<PlannedOperation> {
  const { kind, claim, from: source, acceptsSize, isPrimaryOff } = request
  await requireSettled(server, claim)
  const { volumes, skippedVolumes, deleted } = await readInventory(server.api)
  const named = volumes.find((candidate) => candidate.claim === claim)
  if (named === undefined) throw noLocalVolumeError(claim, skippedVolumes)

  const view = server.view()
  if (kind === 'cancel') return await cancel(server, named, volumes, request.dryRun)
  if (isAutomatic && !awaitsRecovery(named, view)) {
    throw new VolumeError(`${claim} already has its data`, 'see `muster volume list`')
  }
  if (source !== undefined && (kind !== 'restore' || request.at !== null || request.live)) {
    throw new VolumeError(
      '`from` is only valid for a restore without `at` and `live`',
      'choose a backup or a directory',
    )
  }

  const claimSet = await readClaimSet(server.api, named, volumes)
  const set = kind === 'save' ? backupSetOf(named, claimSet, view) : claimSet
  const others = set.filter((volume) => volume !== named)
  for (const volume of others) await requireSettled(server, volume.claim)
  for (const volume of [named, ...others]) {
    requireIdle({ kind, claim: volume.claim }, volume.record?.order ?? null, view)
    if (kind !== 'restore') requireData(kind, volume, view)
  }

  const { to, backups, leftBehind, pods, warnings }: Plan =
    kind === 'save'
      ? { to: named.machine, backups: new Map(), leftBehind: [], pods: [], warnings: [] }
      : await planTransfer(server, { request, named, others, deleted, isAutomatic }, signal)
  const placeOf = (volume: LocalVolume) => ({
    from: volume.machine,
    to: leftBehind.includes(volume) ? volume.machine : to,
    backup: backups.get(volume.claim) ?? null,
  })
  const planned = {
    id: randomUUID(),
    ...placeOf(named),
    source,
    ...(others.length > 0 && {
      others: others.map((volume) => ({ claim: volume.claim, ...placeOf(volume) })),
    }),
    pods: pods.map(({ name }) => name),
    warnings,
  }
  if (request.dryRun) return planned

  if (kind === 'restore') await requireUnreplaced(server, set)
  // A backup folder may exist on only one server. Any server can get a backup from the other locations.
  const reader = [...backups.values()].find(({ store }) => store === 'folder') ?? planned.backup
  const taskOf = (volume: LocalVolume) => {
    const { to: target, backup: snapshot } = placeOf(volume)
    const task = { id: planned.id, kind, to: target, snapshot, isPrimaryOff }
    return volume === named ? { ...task, source, acceptsSize } : task
  }
  await storeJob(
    server,
    set,
    reader?.server ?? selectBackupServer(named, view)?.id ?? view.self,
    taskOf,
    signal,
  )

  server.log('info', 'volume.ordered', { claim, kind, to, warnings: warnings.join('; ') })
  return planned
}

/**
 * Stores a move of a set to its standby, which this server executes.
 * @param pairing the pairing whose standby copies are used.
 */
export async function submitStandbyMove(
  server: BackupServer,
  volumes: readonly LocalVolume[],
  to: string,
  pairing: string,
): Promise<void> {
  for (const { claim } of volumes) await requireSettled(server, claim)
  const task = { id: randomUUID(), kind: 'move', to, pairing } as const
  await storeJob(server, volumes, server.view().self, () => task, new AbortController().signal)
}

/** Plans a restore or move, and throws if it could not succeed. */
async function planTransfer(server: BackupServer, search: BackupSearch, signal: AbortSignal): Promise<Plan> {
  const { request, named, others } = search
  const { kind, from: source } = request
  const view = server.view()
  const volumes: VolumeSet = [named, ...others]

  const { backups, warnings }: ChosenBackups =
    kind === 'restore' && source === undefined
      ? await chooseBackups(server, search, signal)
      : { backups: new Map(), warnings: await sourceWarnings(server, named, source, signal) }

  const unrestored = kind === 'restore' ? others.filter(({ claim }) => !backups.has(claim)) : []
  const leftBehind: LocalVolume[] = []
  for (const volume of unrestored) if (!(await hasData(server, volume, signal))) leftBehind.push(volume)

  const placed = subsetWith(named, volumes, (volume) => !leftBehind.includes(volume))
  const sizes = new Map([...backups].map(([claim, { bytes, diskBytes }]) => [claim, diskBytes ?? bytes]))
  const to = await chooseTarget(server, { ...request, sizes }, placed, signal)

  const pods = await podsUsingAny(server.api, volumes)
  // A pod on an unreachable machine stays terminating after its app has been scaled to 0.
  const remainingPods = pods.filter(({ isLeaving, machine }) => !isLeaving || isAlive(view, machine ?? ''))
  if (source !== undefined && others.length > 0) requireNoPods(remainingPods, named, others)
  requireRecreatablePods(pods, named, view)
  await requireEvictable(server.api, pods, (machine) => isAlive(view, machine))
  if (kind === 'restore') {
    const leaving = placed.filter(({ machine }) => machine !== to)
    await previewOneWriter(server, leaving, request.isPrimaryOff === true, signal)
  }

  const unrestoredWarnings = unrestored.map(({ claim, machine }) => {
    if (!leftBehind.some((volume) => volume.claim === claim)) {
      return `${claim} is not restored and keeps its current data, which may not match the restored data`
    }
    return source === undefined
      ? `${claim} has no backup to restore, and its data on ${machine} is not available. If the app cannot start without that volume, bring ${machine} back, or annotate the claim with ${BACKUP_ANNOTATION}=none and delete it`
      : `the data of ${claim} on ${machine} is not available, so restore that claim with --from too`
  })
  const allWarnings = [...warnings, ...unrestoredWarnings, ...disruptionWarnings(named, request, view)]
  return { to, backups, leftBehind, pods, warnings: allWarnings }
}

async function sourceWarnings(
  server: BackupServer,
  { claim }: LocalVolume,
  source: Directory | undefined,
  signal: AbortSignal,
): Promise<string[]> {
  return source === undefined ? [] : otherClaimWarnings(await requireCopy(server, source, signal), claim)
}

async function hasData(server: BackupServer, volume: LocalVolume, signal: AbortSignal): Promise<boolean> {
  const { machine, path } = volume
  if (!isAlive(server.view(), machine) || awaitsRecovery(volume, server.view())) return false
  return (await server.call(requireAliveMachine(server, machine), 'look', { path }, signal)) !== 'missing'
}

function noLocalVolumeError(claim: string, skippedVolumes: Inventory['skippedVolumes']): VolumeError {
  const skippedVolume = skippedVolumes.find(({ name }) => name === claim)
  if (skippedVolume === undefined) {
    return new VolumeError(
      `the claim ${claim} does not exist or has no volume`,
      'see `muster volume list`; if the claim was deleted, apply its app again first',
    )
  }

  return new VolumeError(
    `muster does not back up ${claim}: ${skippedVolume.why}`,
    'back up the volume with the tools of its storage provider',
  )
}

/** A directory has the data of one claim, so the app would start before the other claims have had their turn. */
function requireNoPods(
  [pod]: readonly VolumePod[],
  { claim }: LocalVolume,
  others: readonly LocalVolume[],
): void {
  if (pod === undefined) return
  throw new VolumeError(
    `--from restores only ${claim}, so the pod ${pod.name} would start with other data in ${joinNames(others.map((other) => other.claim))}`,
    'scale the app to 0 replicas, restore each claim that needs it with --from, and scale the app up again',
  )
}

/** Throws if the operation would stop a pod that no controller recreates. */
function requireRecreatablePods(pods: readonly VolumePod[], volume: LocalVolume, view: ClusterView): void {
  const barePod = pods.find(({ isBare, machine }) => isBare && machine !== null && isAlive(view, machine))
  if (barePod === undefined || awaitsRecovery(volume, view)) return

  const claim = barePod.claims.includes(volume.claim) ? volume.claim : joinNames(barePod.claims)
  throw new VolumeError(
    `the pod ${barePod.name} uses ${claim}, and has no controller that would recreate it after muster stops it to replace or move the volume`,
    'delete that pod first',
  )
}

function disruptionWarnings(
  volume: LocalVolume,
  { isPrimaryOff }: VolumeRequest,
  view: ClusterView,
): string[] {
  const warnings: string[] = []

  // For a claim with failover, previewOneWriter has ruled this out.
  const isUnguarded = !volume.policy.hasFailover || isPrimaryOff === true
  if (isUnguarded && machineNamed(view, volume.machine)?.alive === false) {
    warnings.push(
      `if ${volume.machine} is only disconnected, the app keeps running there on the old data until it reconnects`,
    )
  }

  const running = volume.record?.order
  if (running?.kind === 'move') warnings.push(`the restore cancels the running move to ${running.to}`)
  return warnings
}

/** Cancels a requested operation of the volume's set by revoking its lease. If there is none, aborts any scheduled backup. */
async function cancel(
  server: BackupServer,
  volume: LocalVolume,
  volumes: readonly LocalVolume[],
  dryRun: boolean,
): Promise<PlannedOperation> {
  const { claim, machine } = volume
  const set = volumesOfJob(volume, volumes)
  const others = set
    .filter((other) => other !== volume)
    .map((other) => ({ claim: other.claim, from: other.machine, to: other.machine, backup: null }))
  const planned = {
    id: randomUUID(),
    from: machine,
    to: machine,
    backup: null,
    ...(others.length > 0 && { others }),
    pods: [],
    warnings: [],
  }
  if (dryRun) return planned

  const record = await changeRecord(server, set[0], ({ order }) => {
    if (order === null) return { cancellation: planned.id, triedAt: server.clock.now() }
    // Only the first record of a set shows whether its job can still be undone.
    if ((order.set?.claims[0] ?? set[0].claim) !== set[0].claim) {
      throw new VolumeError(`a ${order.kind} of ${claim} has just begun`, 'try again')
    }
    if (isCancellable(order)) return { order: { ...order, by: '', isCancelled: true } }
    throw new VolumeError(
      `it is too late to cancel the ${order.kind} of ${claim}: ${order.progress}`,
      `wait for the job to finish; if ${order.to} is lost, run \`muster volume restore ${claim}\``,
    )
  })

  // Otherwise the set's other volumes would be due for the same scheduled backup again at once.
  const idle = record.order === null ? await readClaimSet(server.api, volume, volumes) : []
  for (const other of idle.filter((candidate) => candidate !== volume)) {
    await changeRecord(server, other, () => ({ cancellation: planned.id, triedAt: record.triedAt }))
  }
  wakeServers(server)
  return { ...planned, id: record.order?.id ?? planned.id }
}

function requireData(kind: 'save' | 'move', volume: LocalVolume, view: ClusterView): void {
  const errorPrefix = `cannot ${kind} ${volume.claim}`
  if (awaitsRecovery(volume, view)) {
    throw new VolumeError(
      `${errorPrefix}: the volume’s data has not been restored yet from its backup`,
      'see `muster volume list`',
    )
  }

  const absenceReason = machineUnavailableReason(volume, view)
  if (absenceReason !== null) {
    throw new VolumeError(`${errorPrefix}: ${absenceReason.message}`, absenceReason.hint)
  }
  if (kind === 'save' && volume.policy.method === null) {
    throw new VolumeError(
      `${errorPrefix}: backups are disabled, because the claim has the annotation ${BACKUP_ANNOTATION}: none`,
      'remove that annotation',
    )
  }
}

/** The search for a backup can take a minute. A restore would recreate a volume that was deleted in the meantime. */
async function requireUnreplaced(server: BackupServer, set: VolumeSet): Promise<void> {
  const { volumes } = await readInventory(server.api)
  const deleted = set.find(({ name }) => !volumes.some((volume) => volume.name === name))
  if (deleted === undefined) return
  throw new VolumeError(
    `the volume of ${deleted.claim} was deleted while this command was being prepared`,
    'see `muster volume list`, and try again',
  )
}
