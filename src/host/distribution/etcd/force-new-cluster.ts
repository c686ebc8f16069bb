/**
 * Recovers from quorum loss by starting etcd once with --force-new-cluster, which drops all other members until they
 * rejoin. A copy of the old data is kept, and an interrupted recovery can safely be repeated.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { OutputLog } from '../../base/log/output-log.ts'
import { makeSafetyCopy } from '../data-directory.ts'
import { type DatastoreError, foreignData, noData } from '../datastore-problems.ts'
import { type DataState, isEarlierEpoch, writeMarker } from '../marker.ts'
import type { MemberSpec, ReconcilerHandle } from '../reconciler/backend.ts'
import { adoptDetached, startDetached } from '../service/detached.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import type { Launch } from '../service/service.ts'
import { DATASTORE_RESET_TIMEOUT_MS, ETCD_STOP_GRACE_MS, FAST_POLL_INTERVAL_MS } from '../timing.ts'
import { exitReason } from './exit-problem.ts'
import { findEtcdPid } from './process.ts'

export const FORCE_NEW_CLUSTER = '--force-new-cluster'

export interface ForceNewClusterOptions extends Pick<Launch, 'binary' | 'args' | 'environment'> {
  /** `modifiedPath` is the directory that etcd changes, and of which a safety copy is made first. */
  readonly data: { readonly path: string; readonly markerPath: string; readonly modifiedPath: string }
  readonly dataDirectory: string
  readonly log: string
  /** Whether the running etcd has become a healthy single-member cluster. */
  isAlone(): Promise<boolean>
  toError(reason: ExitReason): DatastoreError
}

export async function forceNewCluster(
  spec: MemberSpec,
  { hasLog, marker }: DataState,
  { data, dataDirectory, binary, args, environment, log: logPath, isAlone, toError }: ForceNewClusterOptions,
  { loop, logEvent, stopService }: Pick<ReconcilerHandle, 'loop' | 'logEvent' | 'stopService'>,
): Promise<void> {
  if (marker === null || !hasLog) throw noData(data.path, spec)
  if (!isEarlierEpoch(marker, spec, spec.made)) throw foreignData(data.path, marker, spec)

  await stopService('the datastore is reset to this one member')
  const log = new OutputLog(logPath)
  const ignoreExit = (): void => undefined

  // Stop any orphaned etcd process that a killed muster, k3s or k0s left running.
  const orphanPid = await findEtcdPid(binary, dataDirectory)
  if (orphanPid !== null) await adoptDetached(orphanPid, log, ignoreExit)?.end(ETCD_STOP_GRACE_MS)
  loop.throwIfSuperseded(spec)

  const copyPath = await makeSafetyCopy(data.modifiedPath, `${marker.epoch}-before-${spec.epoch}`)
  if (copyPath !== null) logEvent('datastore.kept', { path: copyPath })
  loop.throwIfSuperseded(spec)

  const etcd = await startDetached(binary, [...args, FORCE_NEW_CLUSTER], environment, log, ignoreExit)
  const deadline = AbortSignal.any([loop.stopped, AbortSignal.timeout(DATASTORE_RESET_TIMEOUT_MS)])
  let isSingleMember = false
  while (!isSingleMember && etcd.isRunning() && !deadline.aborted && loop.spec === spec) {
    await sleep(FAST_POLL_INTERVAL_MS)
    isSingleMember = await isAlone()
  }

  await etcd.end(ETCD_STOP_GRACE_MS)
  loop.throwIfSuperseded(spec)
  if (!isSingleMember) throw toError(exitReason(log.tail(etcd.logOffset)))

  await writeMarker(data.markerPath, { genesis: spec.genesis, epoch: spec.epoch })
  logEvent('datastore.reset', { epoch: spec.epoch })
}
