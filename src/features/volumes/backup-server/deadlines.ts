/**
 * Limits how long volume jobs can take, and how long they wait for a backup directory or S3 bucket. An unresponsive
 * location must not block a job (rule 21 of docs/protocol.md).
 */
import { once } from 'node:events'
import { exactDurationText } from '../../../core/base/setting-keys.ts'
import type { RecordedVolume } from '../core/record.ts'
import { VolumeError } from '../errors.ts'
import type { BackupServer } from './backup-server.ts'
import type { BackupStore } from './stores.ts'

type Task<T> = (signal: AbortSignal) => Promise<T>

/** The interval and the timeout of the probes that check whether a backup destination still responds. */
export const PROBE_INTERVAL_MS = 20_000
const TIMEOUT_HINT = 'check the disks and the network connections that the backup uses'

/** The deadline for transferring a volume: six hours, plus the time that its last backup would take at 1 Mbit/s. */
export const transferTimeoutMs = ({ record }: RecordedVolume): number =>
  3_600_000 * Math.round(6 + (record?.backup?.bytes ?? 0) / 450e6)

/** Runs `task` and the watchdog `watch` concurrently. If the watchdog ends first, its error aborts the task. */
async function withWatchdog<T>(signal: AbortSignal, watch: Task<Error>, task: Task<T>): Promise<T> {
  const ended = new AbortController()
  const end = (reason: unknown): void => ended.abort(reason)
  watch(ended.signal).then(end, end)
  return await task(AbortSignal.any([signal, ended.signal])).finally(() => ended.abort())
}

export function withDeadline<T>(
  { clock }: Pick<BackupServer, 'clock'>,
  timeoutMs: number,
  signal: AbortSignal,
  task: Task<T>,
): Promise<T> {
  const timeoutError = () =>
    new VolumeError(`the volume operation timed out after ${exactDurationText(timeoutMs)}`, TIMEOUT_HINT)

  return withWatchdog(signal, (ended) => clock.sleep(timeoutMs, ended).then(timeoutError), task)
}

/**
 * Wraps a task so that the caller stops waiting when the signal aborts, even if the task keeps running. This is needed
 * because a request to a hanging network share or S3 bucket cannot be interrupted.
 */
export const abandonOnAbort =
  <T>(task: Task<T>): Task<T> =>
  async (signal) => {
    signal.throwIfAborted()
    return await Promise.race([task(signal), once(signal, 'abort').then(() => Promise.reject(signal.reason))])
  }

export async function findRepositoryWithin(
  server: BackupServer,
  store: BackupStore,
  claim: string,
  timeoutMs: number,
  signal: AbortSignal,
) {
  const key = await server.key()
  return await withDeadline(
    server,
    timeoutMs,
    signal,
    abandonOnAbort(() => store.find(key, claim)),
  )
}

/**
 * Runs a task, and aborts it if the backup destination fails two probes in a row. restic would retry for many minutes.
 */
export function whileResponding<T>(
  server: BackupServer,
  store: BackupStore,
  claim: string,
  signal: AbortSignal,
  task: Task<T>,
): Promise<T> {
  const watch: Task<Error> = async (ended) => {
    for (let failures = 0; failures < 2;) {
      await server.clock.sleep(PROBE_INTERVAL_MS, ended)
      failures = await findRepositoryWithin(server, store, claim, PROBE_INTERVAL_MS, ended).then(
        () => 0,
        () => failures + 1,
      )
    }
    return new VolumeError(`${store.locationName()} has stopped responding`, TIMEOUT_HINT)
  }

  return withWatchdog(signal, watch, abandonOnAbort(task))
}
