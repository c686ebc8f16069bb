/** Stores a backup, restore or move in the records of a set of volumes, for a server to run. See job-lease.ts. */

import { randomUUID } from 'node:crypto'
import { compareText } from '../../../core/base/ids.ts'
import { OlderReleaseError } from '../calls.ts'
import { jobIdOf, mayBeHalfRestored } from '../core/claim-sets.ts'
import type { VolumeRequest } from '../core/listing.ts'
import {
  type ClusterView,
  isAlive,
  isCancellable,
  type LocalVolume,
  type StoredVolumeRequest,
} from '../core/record.ts'
import { VolumeError } from '../errors.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { type BackupServer, wakeServers } from './backup-server.ts'

/** What a job does with one volume. */
export type VolumeTask = Pick<StoredVolumeRequest, 'id' | 'kind' | 'to'> &
  Partial<
    Pick<StoredVolumeRequest, 'snapshot' | 'source' | 'pairing' | 'acceptsSize' | 'isFinal' | 'isPrimaryOff'>
  >

/**
 * Stores a job, and throws if another one has started or finished since the volumes were read. A job that reaches only
 * some of its records never starts.
 */
export async function storeJob(
  server: BackupServer,
  volumes: readonly LocalVolume[],
  preferredExecutorId: string,
  taskOf: (volume: LocalVolume) => VolumeTask,
  signal: AbortSignal,
): Promise<void> {
  const view = server.view()
  // A server with muster 0.10.0 would run the job for each volume separately.
  const executorId = await announceJob(server, preferredExecutorId, volumes, signal).then(
    () => preferredExecutorId,
    async (error: unknown) => {
      if (!(error instanceof OlderReleaseError)) throw error
      await announceJob(server, view.self, volumes, signal)
      return view.self
    },
  )

  const sorted = volumes.toSorted((a, b) => compareText(a.claim, b.claim))
  const claims = sorted.map(({ claim }) => claim)
  // Final backups have their claims' UIDs as IDs, so their set needs an ID of its own.
  const saveId = randomUUID()
  const isOneWay = volumes.some((volume) => mayBeHalfRestored(volume, volume.record?.order))

  for (const volume of sorted) {
    const task = taskOf(volume)
    const order: StoredVolumeRequest = {
      step: 'ordered',
      by: executorId,
      at: server.clock.now(),
      cluster: view.cluster,
      snapshot: null,
      object: volume.object,
      progress: 'beginning',
      ...task,
      ...(claims.length > 1 && { set: { id: task.kind === 'save' ? saveId : task.id, claims } }),
      ...(isOneWay && { isOneWay }),
    }
    await storeOrder(server, volume, order, view)
  }
  wakeServers(server)
}

/** Notifies the server that is to run a job, because it discards a stored job as stale unless it was just notified. */
export async function announceJob(
  server: BackupServer,
  executorId: string,
  volumes: readonly LocalVolume[],
  signal: AbortSignal,
): Promise<void> {
  for (const peer of server.view().machines.filter(({ id }) => id === executorId)) {
    await server.call(peer, volumes.length > 1 ? 'expectSet' : 'wake', null, signal)
  }
}

async function storeOrder(
  server: BackupServer,
  volume: LocalVolume,
  order: StoredVolumeRequest,
  view: ClusterView,
): Promise<void> {
  const { claim } = volume
  const { outcome: seenOutcome, order: seenOrder } = volume.record ?? {}

  await changeRecord(server, volume, (record) => {
    const { order: running, outcome } = record
    const hasNewOutcome = outcome?.id !== seenOutcome?.id || outcome?.ok !== seenOutcome?.ok
    // Do nothing if an earlier attempt already stored this request and only the response was lost.
    if (jobIdOf(running) === jobIdOf(order) || (hasNewOutcome && outcome?.id === order.id)) return {}
    const preemptsBackup = order.pairing !== undefined && running?.kind === 'save'
    if (!preemptsBackup) requireIdle({ kind: order.kind, claim }, running, view)

    // Refuse if another operation finished while this one was being planned, because it may have moved the volume.
    const isOutcomeOfReplacedBackup = seenOrder?.kind === 'save' && outcome?.id === seenOrder.id
    if (hasNewOutcome && !isOutcomeOfReplacedBackup) {
      throw new VolumeError(
        `another backup, restore or move of the volume ${claim} finished while this command was being prepared`,
        'try again',
      )
    }

    if (running === null) return { order }
    const message = `the ${running.kind} of ${claim} was cancelled by a ${order.kind}`
    return {
      order: {
        ...order,
        // If this restore cancels another restore or a move, reuse that operation's saved copy of the PersistentVolume.
        // The cancelled operation may already have modified the live object.
        ...(running.kind !== 'save' && { object: running.object }),
        ...(mayBeHalfRestored(volume, running) && { isOneWay: true }),
      },
      outcome: { id: running.id, ok: false, message, hint: 'see `muster volume list`' },
      // The cancelled move may have left a partial copy on its target machine, so mark that machine for cleanup.
      ...(running.kind === 'move' &&
        running.to !== volume.machine && { left: [...new Set([...record.left, running.to])] }),
    }
  })
}

/**
 * Throws if another operation is running on the volume. A restore, however, may preempt a backup, a move that can still
 * be cancelled, an operation that is stuck because its target machine is unreachable, or a restore that cannot be undone.
 */
export function requireIdle(
  { kind, claim }: Pick<VolumeRequest, 'kind' | 'claim'>,
  order: StoredVolumeRequest | null,
  view: ClusterView,
): void {
  if (order === null) return

  const isReplaceable =
    order.kind === 'save' ||
    (order.kind === 'move' && isCancellable(order)) ||
    (order.step === 'swap' && !isAlive(view, order.to)) ||
    (order.isOneWay === true && order.step !== 'bind')
  if (kind === 'restore' && isReplaceable) return
  throw new VolumeError(
    `a ${order.kind} of ${claim} is in progress: ${order.progress}`,
    `wait for the job to finish${isCancellable(order) ? `, or run \`muster volume cancel ${claim}\`` : ''}`,
  )
}
