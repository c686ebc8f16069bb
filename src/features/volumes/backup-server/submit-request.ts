/** Plans a volume backup, restore or move, and stores the request in the record's `order` field for a server to run. */

import { randomUUID } from 'node:crypto'
import { joinNames } from '../../../core/base/join-names.ts'
import { backupsOfFreshVolume } from '../core/claims.ts'
import type { DeletedVolume } from '../core/deleted-volumes.ts'
import { selectBackupServer } from '../core/jobs.ts'
import type { FoundBackups, PlannedOperation, VolumeRequest } from '../core/listing.ts'
import { BACKUP_ANNOTATION } from '../core/policy.ts'
import { machineUnavailableReason } from '../core/problems.ts'
import {
  awaitsRecovery,
  type ClusterView,
  isAlive,
  isCancellable,
  type LocalVolume,
  machineNamed,
  type StoredVolumeRequest,
  type VolumeRecord,
} from '../core/record.ts'
import { undamagedFirst } from '../core/server-copies.ts'
import { alternativesTo, chooseSnapshot, hasShrunk, type Snapshot } from '../core/snapshots.ts'
import { VolumeError } from '../errors.ts'
import { type Inventory, readInventory } from '../kubernetes/inventory.ts'
import { podsUsing } from '../kubernetes/pods.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { requireSettled } from '../placement/reconcile.ts'
import { type BackupServer, wakeServers } from './backup-server.ts'
import { chooseTarget } from './choose-target.ts'
import { findBackups } from './find-backups.ts'
import { otherClaimWarnings, requireCopy } from './find-copies.ts'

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
  const { kind, claim, from: source } = request
  await requireSettled(server, claim)
  const { volumes, skippedVolumes, deleted } = await readInventory(server.api)
  const volume = volumes.find((candidate) => candidate.claim === claim)
  if (volume === undefined) throw noLocalVolumeError(claim, skippedVolumes)

  const view = server.view()
  if (kind === 'cancel') return await cancel(server, volume, request.dryRun)
  if (isAutomatic && !awaitsRecovery(volume, view)) {
    throw new VolumeError(`${claim} already has its data`, 'see `muster volume list`')
  }
  if (source !== undefined && (kind !== 'restore' || request.at !== null || request.live)) {
    throw new VolumeError(
      '`from` is only valid for a restore without `at` and `live`',
      'choose a backup or a directory',
    )
  }
  requireIdle(request, volume.record?.order ?? null, view)
  if (kind !== 'restore') requireData(kind, volume, view)

  const to = kind === 'save' ? volume.machine : await chooseTarget(server, request, [volume], signal)
  const { backup, warnings } =
    kind === 'restore' && source === undefined
      ? await chooseBackupToRestore(server, request, volume, deleted, signal, isAutomatic)
      : { backup: null, warnings: [] as string[] }
  if (source !== undefined)
    warnings.push(...otherClaimWarnings(await requireCopy(server, source, signal), claim))

  const pods = kind === 'save' ? [] : await podsUsing(server.api, claim)
  requireRecreatablePods(pods, volume, view)
  warnings.push(...disruptionWarnings(volume, volumes, pods, to, view))

  const planned = {
    id: randomUUID(),
    from: volume.machine,
    to,
    backup,
    source,
    pods: pods.map(({ name }) => name),
    warnings,
  }
  if (request.dryRun) return planned

  if (kind === 'restore') await requireUnreplaced(server, volume)
  // This server restores a directory itself, because a server with muster 0.9.0 cannot.
  const executorId = source
    ? view.self
    : (backup?.server ?? selectBackupServer(volume, view)?.id ?? view.self)
  // Notify the executing server first, because it discards a stored request as stale unless it was just notified. The
  // call also fails early if that server's muster version is too old.
  for (const peer of view.machines.filter(({ id }) => id === executorId)) {
    await server.call(peer, 'wake', null, signal)
  }

  const order: StoredVolumeRequest = {
    id: planned.id,
    kind,
    step: 'ordered',
    by: executorId,
    at: server.clock.now(),
    cluster: view.cluster,
    to,
    snapshot: backup,
    source,
    object: volume.object,
    progress: 'beginning',
    acceptsSize: request.acceptsSize,
  }
  await storeRequest(server, volume, order, view)

  server.log('info', 'volume.ordered', { claim, kind, to, warnings: warnings.join('; ') })
  wakeServers(server)
  return planned
}

/**
 * Stores a move to a volume's standby, which this server executes.
 * @param pairing the pairing whose standby copy is used. Without it, the move copies the whole volume.
 */
export async function submitStandbyMove(
  server: BackupServer,
  volumes: readonly LocalVolume[],
  to: string,
  pairing: string | undefined,
): Promise<void> {
  for (const volume of volumes) await submitOneStandbyMove(server, volume, to, pairing)
}

async function submitOneStandbyMove(
  server: BackupServer,
  volume: LocalVolume,
  to: string,
  pairing: string | undefined,
): Promise<void> {
  const view = server.view()
  await requireSettled(server, volume.claim)
  for (const peer of view.machines.filter(({ id }) => id === view.self)) {
    await server.call(peer, 'wake', null, new AbortController().signal)
  }

  const order: StoredVolumeRequest = {
    id: randomUUID(),
    kind: 'move',
    step: 'ordered',
    by: view.self,
    at: server.clock.now(),
    cluster: view.cluster,
    to,
    snapshot: null,
    pairing,
    object: volume.object,
    progress: 'beginning',
  }
  await storeRequest(server, volume, order, view)
  wakeServers(server)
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

type VolumePods = Awaited<ReturnType<typeof podsUsing>>

/** Throws if the operation would stop a pod that no controller recreates. */
function requireRecreatablePods(pods: VolumePods, volume: LocalVolume, view: ClusterView): void {
  const { claim } = volume
  const barePod = pods.find(({ isBare, machine }) => isBare && machine !== null && isAlive(view, machine))
  if (barePod !== undefined && !awaitsRecovery(volume, view)) {
    throw new VolumeError(
      `the pod ${barePod.name} uses ${claim}, and has no controller that would recreate it after muster stops it to replace or move the volume`,
      'delete that pod first',
    )
  }
}

/** Warns about the side effects of an operation that leaves the volume on the machine `to`. */
function disruptionWarnings(
  volume: LocalVolume,
  volumes: readonly LocalVolume[],
  pods: VolumePods,
  to: string,
  view: ClusterView,
): string[] {
  const warnings: string[] = []

  const volumesElsewhere = volumes.filter(
    (other) =>
      other !== volume && other.machine !== to && pods.some(({ claims }) => claims.includes(other.claim)),
  )
  if (volumesElsewhere.length > 0) {
    warnings.push(
      `its app also needs ${joinNames(volumesElsewhere.map((other) => other.claim))} on ${to}, and cannot start until all its volumes are there`,
    )
  }

  if (machineNamed(view, volume.machine)?.alive === false) {
    warnings.push(
      `if ${volume.machine} is only disconnected, the app keeps running there on the old data until it reconnects`,
    )
  }

  const running = volume.record?.order
  if (running?.kind === 'move') warnings.push(`the restore cancels the running move to ${running.to}`)
  return warnings
}

/** Writes `order` to the volume's record. Throws if another operation has started or finished in the meantime. */
async function storeRequest(
  server: BackupServer,
  volume: LocalVolume,
  order: StoredVolumeRequest,
  view: ClusterView,
): Promise<void> {
  const { claim } = volume
  await changeRecord(server, volume, (record) => {
    // Do nothing if an earlier attempt already stored this request and only the response was lost.
    if ([record.order?.id, record.outcome?.id].includes(order.id)) return {}
    const preemptsBackup = order.pairing !== undefined && record.order?.kind === 'save'
    if (!preemptsBackup) requireIdle({ kind: order.kind, claim }, record.order, view)

    // Refuse if another operation finished while this one was being planned, because it may have moved the volume.
    const { outcome, order: replaced } = volume.record ?? {}
    const hasNewOutcome = record.outcome?.id !== outcome?.id
    const isOutcomeOfReplacedBackup = replaced?.kind === 'save' && record.outcome?.id === replaced.id
    if (hasNewOutcome && !isOutcomeOfReplacedBackup) {
      throw new VolumeError(
        `another backup, restore or move of the volume ${claim} finished while this command was being prepared`,
        'try again',
      )
    }

    if (record.order === null) return { order }
    const message = `the ${record.order.kind} of ${claim} was cancelled by a ${order.kind}`
    return {
      // If this restore cancels another restore or a move, reuse that operation's saved copy of the PersistentVolume.
      // The cancelled operation may already have modified the live object.
      order: record.order.kind === 'save' ? order : { ...order, object: record.order.object },
      outcome: { id: record.order.id, ok: false, message, hint: 'see `muster volume list`' },
      // The cancelled move may have left a partial copy on its target machine, so mark that machine for cleanup.
      ...(record.order.kind === 'move' && { left: [...new Set([...record.left, record.order.to])] }),
    }
  })
}

/** Cancels a requested volume operation by revoking its lease. If there is none, aborts any scheduled backup. */
async function cancel(server: BackupServer, volume: LocalVolume, dryRun: boolean): Promise<PlannedOperation> {
  const planned = {
    id: randomUUID(),
    from: volume.machine,
    to: volume.machine,
    backup: null,
    pods: [],
    warnings: [],
  }
  if (dryRun) return planned

  const record = await changeRecord(server, volume, ({ order }) => {
    if (order === null) return { cancellation: planned.id, triedAt: server.clock.now() }
    if (isCancellable(order)) return { order: { ...order, by: '', isCancelled: true } }
    throw new VolumeError(
      `it is too late to cancel the ${order.kind} of ${volume.claim}: ${order.progress}`,
      `wait for the job to finish; if ${order.to} is lost, run \`muster volume restore ${volume.claim}\``,
    )
  })
  wakeServers(server)
  return { ...planned, id: record.order?.id ?? planned.id }
}

/**
 * Throws if another operation is running on the volume. A restore, however, may preempt a backup, a move that can still
 * be cancelled, or an operation that is stuck because its target machine is unreachable.
 */
function requireIdle(
  { kind, claim }: Pick<VolumeRequest, 'kind' | 'claim'>,
  order: StoredVolumeRequest | null,
  view: ClusterView,
): void {
  if (order === null) return

  const isReplaceable =
    order.kind === 'save' ||
    (order.kind === 'move' && isCancellable(order)) ||
    (order.step === 'swap' && !isAlive(view, order.to))
  if (kind === 'restore' && isReplaceable) return
  throw new VolumeError(
    `a ${order.kind} of ${claim} is in progress: ${order.progress}`,
    `wait for the job to finish${isCancellable(order) ? `, or run \`muster volume cancel ${claim}\`` : ''}`,
  )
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

async function chooseBackupToRestore(
  server: BackupServer,
  request: VolumeRequest,
  volume: LocalVolume,
  deleted: readonly DeletedVolume[],
  signal: AbortSignal,
  isAutomatic: boolean,
) {
  const { claim, name, record } = volume
  const view = server.view()
  const { cluster, now } = view

  const choose = ({ backups }: FoundBackups, live = request.live) =>
    chooseSnapshot(undamagedFirst(backups, record), { at: request.at, live }, record?.cluster ?? cluster, now)

  // If a server's disk has exactly the requested backup, use it without waiting for the S3 bucket to be listed.
  const local = request.at === null ? null : await findBackups(server, claim, signal, true)
  const listed =
    local !== null && choose(local)?.at === request.at ? local : await findBackups(server, claim, signal)

  const freshVolumeBackups =
    request.at === null && !isAutomatic ? backupsOfFreshVolume(listed.backups, { name, record }, now) : []
  const eligible = {
    ...listed,
    backups: listed.backups.filter((snapshot) => !freshVolumeBackups.includes(snapshot)),
  }
  const { backups, silent: unlisted } = eligible
  const backup = choose(eligible)
  const warnings = unlisted.map(
    ({ name, why: reason }) => `the backups on ${name} could not be listed: ${reason}`,
  )
  if (backup === null) {
    const mayHaveData = isAlive(view, volume.machine) && !awaitsRecovery(volume, view)
    const startEmptyHint = mayHaveData
      ? ''
      : '. If the data is lost, delete the claim to start with an empty volume'
    throw new VolumeError(
      [`no backup of ${claim} ${backups.length > 0 ? 'is that old' : 'was found'}`, ...warnings].join('; '),
      backups.length + unlisted.length > 0
        ? `see \`muster volume list ${claim}\`, and make any missing backup location available`
        : `check that the servers have the folder or bucket in their configuration${startEmptyHint}`,
    )
  }

  const { doubts, notes } = alternativesTo(
    backup,
    request.at === null ? backups : [],
    record?.cluster ?? cluster,
  )
  if (isAutomatic && (doubts.length > 0 || unlisted.some(({ isMissing }) => !isMissing))) {
    throw new VolumeError(
      `muster cannot determine which backup to restore: ${[...doubts, ...warnings].join('; ')}`,
      `choose a backup from \`muster volume list ${claim}\`, and restore it with \`muster volume restore ${claim}\``,
    )
  }

  if (freshVolumeBackups.length > 0) {
    warnings.push(
      `${claim} was recently recreated, so this backup is of the deleted claim. To restore the new volume instead, pass --at with a time from \`muster volume list ${claim}\``,
    )
  }
  if (request.at === null) {
    const earlier = deleted
      .filter((deletedVolume) => deletedVolume.claim === claim)
      .map((deletedVolume) => deletedVolume.record)
    for (const volumeRecord of [record, ...earlier]) {
      warnings.push(...missingBackupWarning(volumeRecord, listed.backups))
    }
    if (hasShrunk(backup)) {
      warnings.push('this backup is almost empty compared with the volume’s earlier backups')
    }
  }
  // Check whether --live would choose another backup.
  if (choose(eligible, true) !== backup) {
    warnings.push('there is a newer live copy, which you can select with --live')
  }

  return { backup, warnings: [...warnings, ...doubts, ...notes] }
}

/** Warns if a record's newest backup was not found, for example because its server has left the cluster. */
function missingBackupWarning(record: VolumeRecord | null, snapshots: readonly Snapshot[]): string[] {
  const at = record?.backup?.at
  if (at === undefined || snapshots.some((backup) => backup.at === at)) return []
  const location = record?.copies[0]?.place ?? 'a server'
  return [
    `the backup of ${new Date(at).toISOString().slice(0, 19)}Z, which was stored on ${location}, was not found`,
  ]
}

/** The search for a backup can take a minute. A restore would recreate a volume that was deleted in the meantime. */
async function requireUnreplaced(server: BackupServer, { name, claim }: LocalVolume): Promise<void> {
  const { volumes } = await readInventory(server.api)
  if (volumes.some((volume) => volume.name === name)) return
  throw new VolumeError(
    `the volume of ${claim} was deleted while this command was being prepared`,
    'see `muster volume list`, and try again',
  )
}
