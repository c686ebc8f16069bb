/**
 * Copies backups from other machines' repositories into this server's. The other machine uploads them in the same way as
 * a new backup, so that it can only append, and the transfer causes no packet loss in the mesh.
 */
import type { CallHandlers, VolumeCallRequest, VolumeCallResult } from '../calls.ts'
import type { Reason } from '../core/record.ts'
import { backupKey } from '../core/server-copies.ts'
import type { LocatedSnapshot } from '../core/snapshots.ts'
import { toErrorReason } from '../errors.ts'
import { NoSpaceError } from '../free-space.ts'
import type { Repository } from '../restic.ts'
import { type BackupServer, type JobContext, requireAliveMachine } from './backup-server.ts'
import {
  checkAndPrune,
  ensureLocalRepository,
  readableSnapshotsOf,
  withPruneOnFullDisk,
} from './repositories.ts'

/** How long a routine copy waits for this server's repository. A handover waits for as long as it takes. */
const BUSY_TIMEOUT_MS = 30_000

interface RepositoryLocks {
  withRepository<T>(
    claim: string,
    waitMs: number,
    signal: AbortSignal,
    run: (signal: AbortSignal) => Promise<T>,
  ): Promise<T>
}

/** Handles another server's request to fetch backups. */
export const replicateHandler =
  (
    scheduler: RepositoryLocks,
    withServer: <T>(use: (server: BackupServer) => Promise<T>) => Promise<T>,
  ): CallHandlers['replicate'] =>
  (request, callerSignal) => {
    const { claim, isHandover, isUrgent } = request
    const waitMs = isHandover ? Number.POSITIVE_INFINITY : BUSY_TIMEOUT_MS
    return scheduler.withRepository(claim, waitMs, callerSignal, (signal) =>
      withServer((server) => receiveBackups(server, request, { signal, isUrgent, report: () => undefined })),
    )
  }

/** The caller must have exclusive use of the claim's repository on this server. */
export async function receiveBackups(
  server: BackupServer,
  { claim, missing, template, copy, isHandover }: VolumeCallRequest<'replicate'>,
  job: JobContext,
): Promise<VolumeCallResult<'replicate'>> {
  const { localStore, tools } = server
  const repository = await ensureLocalRepository(server, { claim, record: { template } }, job)

  const receivedKeys = new Set<string>()
  let failure: Reason | null = null
  for (const [source, offered] of Map.groupBy(missing, ({ place }) => place)) {
    // One damaged backup fails a whole upload. The newest backup is therefore tried again on its own.
    for (const batch of offered.length > 1 ? [offered, offered.slice(0, 1)] : [offered]) {
      const wanted = batch.filter((snapshot) => !receivedKeys.has(backupKey(snapshot)))
      if (wanted.length === 0) continue
      try {
        await receiveFrom(server, source, claim, repository, wanted, job)
        for (const snapshot of wanted) receivedKeys.add(backupKey(snapshot))
      } catch (error) {
        job.signal.throwIfAborted()
        if (error instanceof NoSpaceError) throw error
        failure ??= toErrorReason(error)
      }
    }
  }

  // A handover leaves these copies as the only ones, so all their data is read back. It prunes nothing.
  if (isHandover) await tools.readBack(repository, 100, job)
  const checkedCopy = copy && (await checkAndPrune(server, localStore, repository, copy, job))

  return {
    snapshots: await tools.listSnapshots(repository, job).catch(readableSnapshotsOf),
    copy: checkedCopy,
    failure: missing.every((snapshot) => receivedKeys.has(backupKey(snapshot))) ? null : failure,
  }
}

async function receiveFrom(
  server: BackupServer,
  source: string,
  claim: string,
  repository: Repository,
  snapshots: readonly LocatedSnapshot[],
  job: JobContext,
): Promise<void> {
  const machine = requireAliveMachine(server, source)
  const accessOptions = {
    host: server.host(),
    mayAppend: true,
    snapshotsMax: snapshots.length,
    signal: job.signal,
    onBytes: () => undefined,
  }
  const request = { claim, ids: snapshots.map(({ id }) => id), isUrgent: job.isUrgent }

  await withPruneOnFullDisk(server, server.localStore, repository, job, () =>
    server.tools.lend(repository, accessOptions, (servedRepository, signal) =>
      server.call(machine, 'upload', { ...request, repository: servedRepository }, signal),
    ),
  )
}
