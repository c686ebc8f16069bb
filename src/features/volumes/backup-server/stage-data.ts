/**
 * Brings the data of a restore or move into a staging directory on the target machine, and stops the app as late as
 * possible. Nothing here changes a volume's own directory, so all of it can be undone.
 */

import { formatMebibytes } from '../../../host/base/files/free-space.ts'
import { getsDirectory } from '../core/claim-sets.ts'
import type { Directory } from '../core/copies.ts'
import { isAlive } from '../core/record.ts'
import type { LocatedSnapshot, Snapshot } from '../core/snapshots.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { deleteVolumeObject } from '../kubernetes/binding.ts'
import { requireEvictable } from '../kubernetes/budgets.ts'
import { readPairings } from '../kubernetes/pairings.ts'
import { podsUsingAny, scheduledPodNames, stopPods } from '../kubernetes/pods.ts'
import type { Repository } from '../restic.ts'
import { requireSourceMachine, saveToLocalRepositories } from './back-up.ts'
import { type BackupServer, type JobContext, requireAliveMachine } from './backup-server.ts'
import { findRepositoryWithin, PROBE_INTERVAL_MS, whileResponding } from './deadlines.ts'
import type { JobLease, JobVolume } from './job-lease.ts'
import { receiveBackups } from './receive-backups.ts'
import { ensureLocalRepository, readableSnapshotsOf } from './repositories.ts'

const NO_SIZE = { bytes: 0 }
/**
 * A volume move copies the running app's data in passes. It stops the app once a pass takes less than this time, or
 * after PRECOPY_PASSES_MAX passes.
 */
const PRECOPY_TARGET_DURATION_MS = 10_000
const PRECOPY_PASSES_MAX = 4
const POD_POLL_INTERVAL_MS = 500
/** How long pods may take to terminate. Their default grace period is 30 s. */
const POD_TERMINATION_TIMEOUT_MS = 10 * 60_000
/** How long refused evictions are repeated. Kubernetes also refuses them while it is recounting a budget. */
const EVICTION_TIMEOUT_MS = 20_000

interface Source {
  readonly repository: Repository
  readonly snapshot: string
}

export class DataStaging {
  /** Text that is appended to the success message. */
  note = ''
  /** True once the standby has confirmed that it has the last writes of all volumes. */
  isHandedOver = false
  readonly #server: BackupServer
  readonly #lease: JobLease

  constructor(server: BackupServer, lease: JobLease) {
    this.#server = server
    this.#lease = lease
  }

  /** Returns once the app has stopped, and the target machine has the data of all volumes. */
  async run(job: JobContext): Promise<void> {
    const { volumes, first } = this.#lease
    if (first.order.pairing !== undefined) return await this.#takeStandbyCopies(first.order.pairing, job)

    const moving: JobVolume[] = []
    for (const volume of volumes.filter((candidate) => getsDirectory(candidate, candidate.order))) {
      const { snapshot, source, to } = volume.order
      if (snapshot !== null) {
        await this.clear(volume, job.signal, snapshot)
        await this.#fetch(volume, await this.#localSource(volume, snapshot, job), job)
      } else if (source !== undefined) {
        await this.clear(volume, job.signal)
        job.report(`copying ${source.path} from ${source.machine} to ${to}`)
        await this.#sendDirectory(volume, source, true, job.signal)
      } else {
        moving.push(volume)
      }
    }

    if (await this.#precopy(moving, job)) {
      await this.#stopApp(job)
      for (const volume of moving) {
        job.report(`copying the last changes to ${volume.order.to}`)
        await this.#sendDirectory(volume, volume, true, job.signal)
      }
    } else {
      await this.#moveThroughBackups(moving, job)
    }
  }

  /** Empties a volume's staging directory, and checks that data of this size fits there. */
  async clear(
    { path, order }: JobVolume,
    signal: AbortSignal,
    { bytes, diskBytes = bytes }: Pick<LocatedSnapshot, 'bytes' | 'diskBytes'> = NO_SIZE,
  ): Promise<void> {
    const target = requireAliveMachine(this.#server, order.to)

    // Check that no other server has taken over this restore or move. The next call empties the download directory on
    // the target machine, which a newer restore could already be using.
    await this.#lease.confirm()
    await this.#server.call(target, 'clear', { path, bytes, diskBytes }, signal)
  }

  /** Stops the app, and has the standby prepare its copies. A handover first adds the last writes to those copies. */
  async #takeStandbyCopies(id: string, job: JobContext): Promise<void> {
    const server = this.#server
    const { signal, report } = job
    const { volumes, first } = this.#lease
    const { machine } = first
    const { id: order, to } = first.order

    // The job is stored by now, so a primary that finds its pairing ended after this check also finds the job (rule 40).
    const pairing = (await readPairings(server.api)).pairings.find((stored) => stored.id === id)
    if (!pairing?.move || pairing.epoch !== server.placements.epoch() || pairing.primary.name !== machine) {
      throw new VolumeError(`${to} is no longer the volume’s standby`, 'see `muster volume list`')
    }

    // The app is stopped only if the standby answers. `clear` would also need restic and free space there.
    await server.call(requireAliveMachine(server, to), 'look', { path: first.path }, signal)
    await this.#stopApp(job, pairing.move === 'failover' ? machine : null)
    if (pairing.move === 'handover') {
      report(`copying the last changes to ${to}`)
      // The first call sends all volumes in one pass. A primary with muster 0.10.0 needs a call for each volume.
      for (const { path } of volumes) {
        const request = { pairing: id, path, isWholeSet: true }
        await server.call(requireAliveMachine(server, machine), 'flush', request, signal)
      }
      this.isHandedOver = true
    }

    for (const { path } of volumes) {
      await server.call(requireAliveMachine(server, to), 'stage', { pairing: id, path, order }, signal)
    }
  }

  /** Runs one rsync pass from a directory to the volume's staging directory. */
  async #sendDirectory(
    { path, order: { id: order, to: targetName } }: JobVolume,
    from: Directory,
    isFinal: boolean,
    signal: AbortSignal,
  ): Promise<void> {
    const { call } = this.#server
    const source = requireAliveMachine(this.#server, from.machine)
    const target = requireAliveMachine(this.#server, targetName)

    const to = await call(target, 'receive', { path, order, host: target.address }, signal)
    await call(
      source,
      'send',
      { path: from.path, order, to: { ...to, host: target.address }, isFinal },
      signal,
    )
    await call(target, 'seal', { path, order, isFinal }, signal)
  }

  /** Copies the volumes with rsync while the app runs. Returns false if that is not possible. */
  async #precopy(volumes: readonly JobVolume[], { signal, report }: JobContext): Promise<boolean> {
    const { clock } = this.#server
    for (const volume of volumes) {
      await requireSourceMachine(this.#server, volume, signal)
      await this.clear(volume, signal, { bytes: volume.record?.backup?.diskBytes ?? 0 })
    }

    try {
      for (let pass = 0; pass < PRECOPY_PASSES_MAX; pass++) {
        const startedAt = clock.monotonic()
        for (const volume of volumes) {
          report(`copying to ${volume.order.to} while the app runs`)
          await this.#sendDirectory(volume, volume, false, signal)
        }
        if (clock.monotonic() - startedAt < PRECOPY_TARGET_DURATION_MS) break
      }
      return true
    } catch (error) {
      signal.throwIfAborted()
      this.note = `; the data could not be copied while the app ran: ${toErrorReason(error).message}`
      return false
    }
  }

  async #moveThroughBackups(volumes: readonly JobVolume[], job: JobContext): Promise<void> {
    // A backup covers the volumes of one machine. Only a set that has been split has several.
    const save = async (selected: readonly JobVolume[], isStopped: boolean) => {
      const byMachine = Map.groupBy(selected, ({ machine }) => machine).values()
      const saved = await Array.fromAsync(byMachine, (group) =>
        saveToLocalRepositories(this.#server, group, isStopped, job),
      )
      return new Map(saved.flat().map((one) => [one.volume.name, one]))
    }

    // Back up once while the app still runs, so that only the last changes have to be copied while it is stopped.
    const precopies = await save(
      volumes.filter(({ policy }) => policy.method !== null),
      false,
    )
    for (const volume of volumes) await this.clear(volume, job.signal, precopies.get(volume.name)?.backup)
    await this.#stopApp(job)

    const lastCopies = await save(volumes, true)
    for (const volume of volumes) {
      const source = lastCopies.get(volume.name)
      if (source !== undefined) await this.#fetch(volume, source, job)
    }
  }

  /**
   * Returns a restic repository on this server from which a volume's machine can restore. A backup in S3 is first
   * downloaded to this server, because agents get no S3 credentials, and so is a backup that only another server has.
   */
  async #localSource(volume: JobVolume, backup: LocatedSnapshot, job: JobContext): Promise<Source> {
    const server = this.#server
    const { claim, record } = volume
    const { store: kind, place: location, id } = backup
    const { localStore, offSiteStores, tools } = server
    const missingError = new Error(`${location} no longer has the backup`)
    const findCopy = (repository: Repository, snapshots: readonly Snapshot[]): Source => {
      const copy = snapshots.find(({ at, cluster }) => at === backup.at && cluster === backup.cluster)
      if (copy === undefined) throw missingError
      return { repository, snapshot: copy.id }
    }

    if (kind === 'server' && backup.server !== server.view().self) {
      job.report(`getting the backup from ${location}`)
      const request = { claim, missing: [backup], template: record?.template, copy: null }
      const { snapshots, failure } = await receiveBackups(
        server,
        { ...request, isHandover: false, isUrgent: true },
        job,
      )
      if (failure !== null) throw new VolumeError(failure.message, failure.hint)
      return findCopy(await ensureLocalRepository(server, volume, job), snapshots)
    }

    const store = [localStore, ...offSiteStores].find((candidate) => candidate.kind === kind)
    const from = store && (await findRepositoryWithin(server, store, claim, PROBE_INTERVAL_MS, job.signal))
    if (!store || !from) throw missingError
    if (kind !== 'bucket') return { repository: from, snapshot: id }

    job.report(`getting the backup from ${location}`)
    const repository = await ensureLocalRepository(server, volume, job)
    await whileResponding(server, store, claim, job.signal, (responding) =>
      tools.withinRoom(repository.address, 'restore', responding, (signal) =>
        tools.copySnapshots(from, repository, [id], { ...job, signal }),
      ),
    )
    return findCopy(repository, await tools.listSnapshots(repository, job).catch(readableSnapshotsOf))
  }

  async #fetch(
    { path, order: { to, id } }: JobVolume,
    { repository, snapshot }: Source,
    { report, signal }: JobContext,
  ): Promise<void> {
    const progressText = `bringing the data to ${to}`
    report(progressText)
    const accessOptions = {
      host: this.#server.host(),
      mayAppend: false,
      signal,
      onBytes: (totalBytes: number) => report(`${progressText}: ${formatMebibytes(totalBytes)}`),
    }

    await this.#server.tools.lend(repository, accessOptions, (servedRepository, ended) =>
      this.#server.call(
        requireAliveMachine(this.#server, to),
        'fetch',
        { path, snapshot, order: id, repository: servedRepository },
        ended,
      ),
    )
  }

  /** @param fencedMachine a machine whose pods can no longer write, so that nothing needs to wait until they have ended */
  async #stopApp({ signal, report }: JobContext, fencedMachine: string | null = null): Promise<void> {
    const { api, clock, view } = this.#server
    const { volumes, confirm } = this.#lease
    const mayRun = (machine: string): boolean => machine !== fencedMachine && isAlive(view(), machine)

    // The copy may have taken hours, so the budgets are checked again.
    await requireEvictable(api, await podsUsingAny(api, volumes), mayRun)
    report('stopping the app')
    await this.#lease.update({ step: 'stop' })
    for (const { order } of volumes) await deleteVolumeObject(api, order.object, confirm)

    const startedAt = clock.monotonic()
    for (;;) {
      const pods = await podsUsingAny(api, volumes)
      const [pod] = scheduledPodNames(pods)
      if (pod === undefined) return

      const refusal = await stopPods(api, pods, mayRun)
      const waitedMs = clock.monotonic() - startedAt
      if (refusal !== null && waitedMs > EVICTION_TIMEOUT_MS) {
        throw new VolumeError(refusal, 'check the app’s budget with `kubectl get pdb -A`, and try again')
      }
      if (waitedMs > POD_TERMINATION_TIMEOUT_MS) {
        throw new VolumeError(
          `the pod ${pod} did not terminate in time`,
          'check that Kubernetes runs on that machine. If the pods set nodeName, scale their workload to 0 replicas first',
        )
      }

      report(`stopping the app: waiting for the pod ${pod} to terminate`)
      await clock.sleep(POD_POLL_INTERVAL_MS, signal)
    }
  }
}
