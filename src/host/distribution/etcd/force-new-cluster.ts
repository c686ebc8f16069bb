/**
 * Recovers from quorum loss by starting etcd once with --force-new-cluster, which drops all other members until they
 * rejoin. A copy of the old data is kept, and an interrupted recovery can safely be repeated.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { OutputLog } from '../../base/log/output-log.ts'
import { copyAside } from '../data-directory.ts'
import { type DatastoreError, foreignData, noData } from '../datastore-problems.ts'
import { type DataState, isEarlierEpoch, writeMarker } from '../marker.ts'
import type { MemberOrder, ReconcilerHandle } from '../reconciler/backend.ts'
import { adoptDetached, startDetached } from '../service/detached.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import type { Launch } from '../service/service.ts'
import { END_GRACE_MS, POLL_FAST_MS, RESET_MS } from '../timing.ts'
import { exitReason } from './exit-problem.ts'
import { findEtcd } from './process.ts'

export const FORCE_NEW_CLUSTER = '--force-new-cluster'

export interface ForceNewClusterOptions extends Pick<Launch, 'binary' | 'args' | 'environment'> {
  readonly data: { readonly path: string; readonly markerPath: string; readonly changed: string }
  readonly dataDirectory: string
  readonly log: string
  isAlone(): Promise<boolean>
  failed(reason: ExitReason): DatastoreError
}

export async function forceNewCluster(
  order: MemberOrder,
  { hasLog, marker }: DataState,
  { data, dataDirectory, binary, args, environment, log: logPath, isAlone, failed }: ForceNewClusterOptions,
  { loop, note, end }: Pick<ReconcilerHandle, 'loop' | 'note' | 'end'>,
): Promise<void> {
  if (marker === null || !hasLog) throw noData(data.path, order)
  if (!isEarlierEpoch(marker, order, order.made)) throw foreignData(data.path, marker, order)
  await end('the datastore is reset to this one member')
  const log = new OutputLog(logPath)
  const ignored = (): void => undefined
  // Stop any orphaned etcd process that a killed muster, k3s or k0s left running.
  const left = await findEtcd(binary, dataDirectory)
  if (left !== null) await adoptDetached(left, log, ignored)?.end(END_GRACE_MS)
  loop.throwIfSuperseded(order)
  const copy = await copyAside(data.changed, `${marker.epoch}-before-${order.epoch}`)
  if (copy !== null) note('datastore.kept', { path: copy })
  loop.throwIfSuperseded(order)
  const etcd = await startDetached(binary, [...args, FORCE_NEW_CLUSTER], environment, log, ignored)
  const deadline = AbortSignal.any([loop.stopped, AbortSignal.timeout(RESET_MS)])
  let isSingleMember = false
  while (!isSingleMember && etcd.isRunning() && !deadline.aborted && loop.order === order) {
    await sleep(POLL_FAST_MS)
    isSingleMember = await isAlone()
  }
  await etcd.end(END_GRACE_MS)
  loop.throwIfSuperseded(order)
  if (!isSingleMember) throw failed(exitReason(log.tail(etcd.logOffset)))
  await writeMarker(data.markerPath, { genesis: order.genesis, epoch: order.epoch })
  note('datastore.reset', { epoch: order.epoch })
}
