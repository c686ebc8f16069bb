/** Starts and aborts the volume jobs of one server. */

import type { HostProblem } from '../../../core/base/problem.ts'
import { backupSetOf, lacksVolume, type VolumeSet, volumesOfJob } from '../core/claim-sets.ts'
import { type DeletedVolume, mayDropRecord, needsCopy } from '../core/deleted-volumes.ts'
import { COPY_RETRY_DELAY_MS, type Job, nextJob } from '../core/jobs.ts'
import { stalledJobProblems } from '../core/problems.ts'
import { awaitsRecovery, epochOf, type LocalVolume, type RecordedVolume } from '../core/record.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { readClaimSet } from '../kubernetes/claim-sets.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { dropRecord } from '../kubernetes/records.ts'
import { makeMissingCopies } from './back-up.ts'
import type { BackupServer } from './backup-server.ts'
import { runJob } from './run-job.ts'

export const IDLE_POLL_INTERVAL_MS = 30_000
/** The polling interval of the job scheduler while an app waits for its volume. */
export const BUSY_POLL_INTERVAL_MS = 3_000

interface RunningJob {
  /** `copy deleted` copies the last backup of a deleted claim, and `receive` stores copies for another server. */
  readonly job: Job | 'copy deleted' | 'receive'
  readonly volume: Pick<RecordedVolume, 'record'>
  readonly abortController: AbortController
}

/** Concurrency limits. With two backups at a time, one slow upload does not delay all other volumes. */
const CONCURRENCY_LIMITS: Partial<Record<RunningJob['job'], number>> = {
  'back up': 2,
  copy: 2,
  'copy deleted': 1,
  recover: 1,
}
/** Limits concurrent automatic restores, each of which runs restic on two machines. */
const RECOVERIES_MAX = 4

const REPOSITORY_POLL_INTERVAL_MS = 500

export interface SchedulerOptions extends Pick<BackupServer, 'log' | 'clock'> {
  withServer<T>(use: (server: BackupServer) => Promise<T>): Promise<T>
  /** Makes the scheduler check for due jobs immediately. */
  wake(): void
}

const toRenewalKey = ({ record }: LocalVolume): string =>
  `${record?.order?.id} ${record?.order?.by} ${record?.order?.at}`

const toProgressKey = ({ record }: LocalVolume): string =>
  `${record?.order?.id} ${record?.order?.step} ${record?.order?.progress}`

/** Whether a background job must give way, because an operator has requested or cancelled a job for its claim. */
function mustGiveWay(running: RunningJob, { record }: LocalVolume, self: string): boolean {
  if (running.job === 'receive') return record?.order?.by === self
  if (running.job === 'copy deleted') return Boolean(record?.order)
  const isScheduled = running.job === 'back up' || running.job === 'copy'
  return isScheduled && epochOf(record) !== epochOf(running.volume.record)
}

/** Returns the volumes that a job which is due for `volume` covers, or null if another volume's record decides. */
async function findVolumesFor(
  server: BackupServer,
  job: Job,
  volume: LocalVolume,
  volumes: readonly LocalVolume[],
): Promise<VolumeSet | null> {
  if (volume.record?.order) {
    const set = volumesOfJob(volume, volumes)
    return set[0] === volume ? set : null
  }
  if (job !== 'back up' && job !== 'recover') return [volume]

  const set = await readClaimSet(server.api, volume, volumes)
  if (set.some(({ record }) => record?.order)) return null
  return job === 'recover' ? set : backupSetOf(volume, set, server.view())
}

export class Scheduler {
  stalledJobs: readonly HostProblem[] = []
  /** The volumes as they were last read from Kubernetes, or null if they are unknown. */
  volumes: readonly LocalVolume[] | null = null
  deleted: readonly DeletedVolume[] = []
  readonly #options: SchedulerOptions
  /** The running jobs by PersistentVolumeClaim. Only one job at a time may use a claim's restic repository. */
  readonly #running = new Map<string, RunningJob>()
  /**
   * When each job's latest lease renewal was first seen, by this server's monotonic clock. Used to
   * detect expired leases.
   */
  #renewals = new Map<string, number>()
  /** When each job's current progress text was first seen, by the same clock. */
  #progress = new Map<string, number>()
  /** When the last job of each PersistentVolume ended, by the same clock. */
  readonly #jobEndedAt = new Map<string, number>()
  #announcedAt = Number.NEGATIVE_INFINITY

  constructor(options: SchedulerOptions) {
    this.#options = options
  }

  /**
   * Notifies the scheduler that a user has just requested a volume backup, restore or move that this server must run.
   */
  expectRequest(): void {
    this.#announcedAt = this.#options.clock.monotonic()
    this.#options.wake()
  }

  abortJobs(reason: string): void {
    this.volumes = null
    this.#announcedAt = Number.NEGATIVE_INFINITY
    for (const { abortController } of this.#running.values()) abortController.abort(new Error(reason))
  }

  /**
   * Runs a job for another server, with exclusive use of the claim's repository on this server.
   * @param waitMs how long to wait for a running job. A caller that is using its own repository must set a limit, because
   * two servers could otherwise wait for each other.
   */
  async withRepository<T>(
    claim: string,
    waitMs: number,
    signal: AbortSignal,
    run: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const { clock, wake } = this.#options
    const deadline = clock.monotonic() + waitMs
    while (this.#running.has(claim)) {
      if (clock.monotonic() >= deadline) {
        throw new VolumeError(`another job is using the repository of ${claim}`, 'wait for that job to end')
      }
      await clock.sleep(REPOSITORY_POLL_INTERVAL_MS, signal)
    }

    const abortController = new AbortController()
    this.#running.set(claim, { job: 'receive', volume: { record: null }, abortController })
    try {
      return await run(AbortSignal.any([signal, abortController.signal]))
    } finally {
      this.#running.delete(claim)
      wake()
    }
  }

  /** Starts the jobs that are due, and returns the time until the next pass. */
  async reconcile(server: BackupServer, woken: AbortSignal): Promise<number> {
    const { volumes, deleted } = await readInventory(server.api)
    // Start over if a change was signalled while the volumes were being listed, because the list may be stale.
    if (woken.aborted) return 0

    const view = server.view()
    this.volumes = volumes
    this.deleted = deleted

    const now = server.clock.monotonic()
    this.#renewals = new Map(volumes.map(toRenewalKey).map((key) => [key, this.#renewals.get(key) ?? now]))
    this.#progress = new Map(volumes.map(toProgressKey).map((key) => [key, this.#progress.get(key) ?? now]))
    this.stalledJobs = volumes.flatMap((volume) =>
      stalledJobProblems(volume, view, now - (this.#progress.get(toProgressKey(volume)) ?? now)),
    )

    const requestCount = volumes.filter(({ record }) => record?.order).length
    for (const volume of volumes) {
      const running = this.#running.get(volume.claim)
      if (running !== undefined && mustGiveWay(running, volume, view.self)) {
        running.abortController.abort(new Error('an operator’s command has cancelled the scheduled backup'))
      }
    }

    // Requested jobs come first, because they need no further request that could fail.
    const rankOf = ({ record }: LocalVolume): number => (record?.order ? -1 : (record?.triedAt ?? 0))
    // A job that ends during this pass has outdated its volume's record.
    const busyClaims = new Set(this.#running.keys())
    for (const volume of volumes.toSorted((a, b) => rankOf(a) - rankOf(b))) {
      if (busyClaims.has(volume.claim)) continue
      const order = volume.record?.order
      const elapsed = {
        sinceRenewal: now - (this.#renewals.get(toRenewalKey(volume)) ?? now),
        sinceAnnouncement: now - this.#announcedAt,
        sinceJob: this.#sinceJob(volume),
      }
      const job = nextJob(volume, view, elapsed, order ? lacksVolume(order, volumes) : false)
      if (job === null || !this.#hasRoomFor(job) || (job === 'recover' && requestCount >= RECOVERIES_MAX))
        continue

      const set = await findVolumesFor(server, job, volume, volumes)
      // The jobs may have been aborted during that request.
      if (this.volumes === null) return 0
      if (set === null || set.some(({ claim }) => busyClaims.has(claim) || this.#running.has(claim))) continue
      for (const { claim } of set) busyClaims.add(claim)
      this.#start(job, set, (jobServer, signal) => runJob(jobServer, job, set, signal))
    }

    this.#copyLastBackups(
      deleted.filter((volume) => needsCopy(volume, view)),
      volumes,
    )
    if (requestCount > 0) return BUSY_POLL_INTERVAL_MS

    // Read the backup encryption key for its side effect, which saves a copy of the key on this server's disk.
    if (volumes.some(({ record }) => record !== null)) await server.key()
    for (const { name, record, isRetained } of deleted) {
      if (!isRetained && mayDropRecord(record, view)) {
        await dropRecord(server.api, name, (current) => mayDropRecord(current, view))
      }
    }
    return volumes.some((volume) => awaitsRecovery(volume, view))
      ? BUSY_POLL_INTERVAL_MS
      : IDLE_POLL_INTERVAL_MS
  }

  #copyLastBackups(deleted: readonly DeletedVolume[], volumes: readonly LocalVolume[]): void {
    // The volume that has waited longest goes first, so that one failing copy cannot hold up the others.
    for (const volume of deleted.toSorted((a, b) => this.#sinceJob(b) - this.#sinceJob(a))) {
      // A recreated claim shares its repository with the deleted claim.
      const hasRequest = volumes.some(({ claim, record }) => claim === volume.claim && record?.order)
      if (hasRequest || this.#running.has(volume.claim) || this.#sinceJob(volume) < COPY_RETRY_DELAY_MS) {
        continue
      }
      if (!this.#hasRoomFor('copy deleted')) return
      this.#start('copy deleted', [volume], (server, signal) =>
        makeMissingCopies(server, volume, {
          signal,
          isUrgent: false,
          report: () => undefined,
        }),
      )
    }
  }

  #sinceJob({ name }: RecordedVolume): number {
    const endedAt = this.#jobEndedAt.get(name)
    return endedAt === undefined ? Number.MAX_SAFE_INTEGER : this.#options.clock.monotonic() - endedAt
  }

  #hasRoomFor(job: RunningJob['job']): boolean {
    const sameJobs = [...this.#running.values()].filter((other) => other.job === job)
    return new Set(sameJobs.map(({ abortController }) => abortController)).size !== CONCURRENCY_LIMITS[job]
  }

  #start(
    job: RunningJob['job'],
    volumes: readonly [RecordedVolume, ...RecordedVolume[]],
    run: (server: BackupServer, signal: AbortSignal) => Promise<unknown>,
  ): void {
    const { withServer, wake, log, clock } = this.#options
    const [{ claim }] = volumes
    const abortController = new AbortController()
    for (const volume of volumes) this.#running.set(volume.claim, { job, volume, abortController })

    const onJobEnded = (shouldWake: boolean): void => {
      for (const volume of volumes) {
        this.#running.delete(volume.claim)
        this.#jobEndedAt.set(volume.name, clock.monotonic())
      }
      if (shouldWake) wake()
    }

    withServer((server) => run(server, abortController.signal)).then(
      () => onJobEnded(true),
      (error: unknown) => {
        if (!abortController.signal.aborted) {
          log('warn', 'volume.failed', { claim, job, message: toErrorReason(error).message })
        }
        onJobEnded(abortController.signal.aborted)
      },
    )
  }
}
