/**
 * Executes a requested backup, restore or move of a set of volumes, in the steps that features/volumes/core/record.ts
 * defines. All volumes complete a step before any of them begins the next (rule 21 of docs/protocol.md).
 */

import { joinNames } from '../../../core/base/join-names.ts'
import { NoResponseError } from '../calls.ts'
import { getsDirectory, mayBeHalfRestored, type VolumeSet } from '../core/claim-sets.ts'
import { isCreatedOnMount } from '../core/placement.ts'
import { machineNamed, type Reason, type VolumeRecord } from '../core/record.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { NoSpaceError } from '../free-space.ts'
import { bindVolume, triggerClaimRebind } from '../kubernetes/binding.ts'
import { commitPlacement, readOrigin } from '../placement/reconcile.ts'
import { requireOneWriter } from '../standby/one-writer.ts'
import { backUpVolumes, reassignBackupServer, totalTimeoutMs } from './back-up.ts'
import { type BackupServer, type JobContext, requireAliveMachine } from './backup-server.ts'
import { withDeadline } from './deadlines.ts'
import { JobLease, type JobVolume } from './job-lease.ts'
import { DataStaging } from './stage-data.ts'
import { announceJob } from './store-job.ts'

const CLEANUP_TIMEOUT_MS = 60_000
/** How long the stopped app waits for its former machine to set an old directory aside. */
const SET_ASIDE_TIMEOUT_MS = 10_000
/** Leaves room in an outcome's message for the text around a list of claims. */
const LIST_LENGTH_MAX = 600

export class VolumeOperation {
  readonly #server: BackupServer
  readonly #volumes: VolumeSet
  readonly #lease: JobLease
  readonly #staging: DataStaging
  readonly #jobContext: JobContext
  /** The volumes that get another directory. */
  readonly #replaced: readonly JobVolume[]
  /** The volumes whose new directory may be in place. */
  readonly #swapped = new Set<JobVolume>()
  readonly #claims: string

  /** @param volumes the volumes that have the job in their records, in the order of their claims */
  constructor(server: BackupServer, volumes: VolumeSet, signal: AbortSignal) {
    this.#server = server
    this.#volumes = volumes
    this.#lease = new JobLease(server, volumes)
    this.#staging = new DataStaging(server, this.#lease)
    this.#replaced = this.#lease.volumes.filter((volume) => getsDirectory(volume, volume.order))
    this.#claims = listClaims(this.#lease.volumes)
    this.#jobContext = {
      signal: AbortSignal.any([signal, this.#lease.lost]),
      isUrgent: true,
      report: (progress) => {
        this.#lease.progress = progress
      },
    }
  }

  /**
   * Runs, completes or rolls back a volume backup, restore or move. After an exception, the scheduler calls it again.
   */
  run(job: 'carry out' | 'finish' | 'undo'): Promise<void> {
    const { volumes, first } = this.#lease
    return this.#lease.hold(async () => {
      if (job === 'undo') {
        const isCancelled = volumes.some(({ order }) => order.isCancelled)
        return await this.#rollBack(isCancelled ? CANCELLED_REASON : INTERRUPTED_REASON)
      }
      if (job === 'carry out' && !(await this.#prepare())) return
      if (first.order.kind !== 'save') return await this.#finish()

      const message = `${this.#claims} ${volumes.length > 1 ? 'are' : 'is'} saved`
      await this.#recordOutcome(true, { message, hint: '' })
    })
  }

  /** Runs the reversible first steps of a volume operation. Returns false if it was rolled back or reassigned. */
  async #prepare(): Promise<boolean> {
    const server = this.#server
    const volumes = this.#volumes
    const jobContext = this.#jobContext

    try {
      await this.#lease.update({ step: 'prepare' })
      await withDeadline(server, totalTimeoutMs(volumes), jobContext.signal, (signal) =>
        this.#transferData({ ...jobContext, signal }),
      )
      return true
    } catch (error) {
      jobContext.signal.throwIfAborted()
      const nextServer = error instanceof NoSpaceError ? await reassignBackupServer(server, volumes) : null
      if (nextServer === null) {
        await this.#rollBack(toErrorReason(error))
      } else {
        await announceJob(server, nextServer.id, volumes, jobContext.signal)
        await this.#lease.update({ by: nextServer.id, step: 'ordered' })
      }
      return false
    }
  }

  async #transferData(jobContext: JobContext): Promise<void> {
    const { kind, isPrimaryOff } = this.#lease.first.order
    if (kind === 'save') return await backUpVolumes(this.#server, this.#volumes, jobContext)

    await this.#staging.run(jobContext)
    if (kind === 'restore') {
      const leaving = this.#replaced.filter(({ machine, order }) => order.to !== machine)
      await requireOneWriter(this.#server, leaving, isPrimaryOff === true, jobContext.signal)
    }
  }

  async #finish(): Promise<void> {
    const server = this.#server
    const { volumes, first, confirm } = this.#lease
    const to = (this.#replaced[0] ?? first).order.to

    const keptPaths = first.order.step === 'bind' ? [] : await this.#swap(to)
    if (keptPaths === null) return

    this.#jobContext.report('starting the app')
    await this.#lease.update({ step: 'bind' })
    // From here on, a datastore restore cannot undo the job (rule 34).
    for (const volume of this.#replaced) await commitPlacement(server, volume, to, confirm)
    // Only now is the whole set in place, so that the former directories may go.
    const formerNotes = await Promise.all(
      this.#replaced.map((volume) => this.#setFormerDirectoryAside(volume)),
    )
    for (const { machine, order } of volumes)
      await bindVolume(server.api, order.object, machine, order.to, confirm)
    // Prompt Kubernetes to rebind the PersistentVolumeClaims now. Errors are ignored, because Kubernetes rebinds them
    // later anyway.
    await Promise.allSettled(volumes.map(({ claim }) => triggerClaimRebind(server.api, server.clock, claim)))

    const placed = volumes.filter(({ order }) => order.to === to)
    const summary =
      placed.length > 1
        ? `the volumes ${listClaims(placed)} are on ${to}, and their app is starting`
        : `the volume ${listClaims(placed)} is on ${to}, and its app is starting`
    const keptNote =
      keptPaths.length > 0 ? `; what was there is in ${joinNames(keptPaths)}` : formerNotes.join('')
    const message = `${summary}${keptNote}${this.#staging.note}`
    await this.#recordOutcome(true, { message, hint: '' }, (volume, record) =>
      this.#replaced.includes(volume) ? this.#fieldsAfterSwap(volume, record) : {},
    )
  }

  /** Puts all directories in place, and returns where the replaced ones are kept. Returns null after a rollback. */
  async #swap(to: string): Promise<string[] | null> {
    const server = this.#server
    const { signal, report } = this.#jobContext
    report(`putting the data in place on ${to}`)
    await this.#lease.update({ step: 'swap' })

    const keptPaths: string[] = []
    for (const volume of this.#replaced) {
      const { machine, path, order } = volume
      try {
        const keptPath = await server.call(
          requireAliveMachine(server, to),
          'swap',
          { path, order: order.id },
          signal,
        )
        if (keptPath !== null) keptPaths.push(keptPath)
        this.#swapped.add(volume)
      } catch (error) {
        signal.throwIfAborted()
        // If the request to swap in the restored directory got no response, the swap may be half done. For an in-place
        // restore, throw instead of rolling back, because a rollback could start the app without its data.
        if (error instanceof NoResponseError) {
          if (to === machine && machineNamed(server.view(), to) !== null) throw error
          this.#swapped.add(volume)
        }
        // After a failed in-place swap, only the machine knows where the data is. Its error says so if the data has moved.
        await this.#rollBack(toErrorReason(error), to !== machine)
        return null
      }
    }
    return keptPaths
  }

  #fieldsAfterSwap({ machine, order }: JobVolume, record: VolumeRecord): Partial<VolumeRecord> {
    const { to, cluster, snapshot, source } = order
    const isSameCluster = cluster === record.cluster
    return {
      cluster,
      triedAt: null,
      fault: null,
      ...((snapshot ?? source) && { baseline: snapshot?.bytes ?? 0 }),
      ...(!isSameCluster && { copies: [], copiedAt: {} }),
      left: [...new Set([...record.left, machine])].filter((name) => name !== to),
      ...(to !== machine && { cameFrom: machine }),
      ...(to === machine && isSameCluster ? {} : { since: this.#server.clock.now() }),
    }
  }

  /** Returns a note that says where the directory is now. If this fails, the job `retire` tries again later. */
  async #setFormerDirectoryAside(volume: JobVolume): Promise<string> {
    const server = this.#server
    const { machine, path, object, order } = volume
    if (order.to === machine) return ''

    await this.#lease.confirm()
    const name = this.#staging.isHandedOver ? 'keepAsSeed' : 'retire'
    const newPath = await withDeadline(
      server,
      SET_ASIDE_TIMEOUT_MS,
      this.#jobContext.signal,
      async (signal) => {
        const origin = await readOrigin(server, volume, machine)
        const request = { path, isCreatedOnMount: isCreatedOnMount(object), keepsWorkFiles: true, origin }
        return await server.call(requireAliveMachine(server, machine), name, request, signal)
      },
    ).catch(() => null)
    return newPath === null ? '' : `; ${machine} keeps the old copy as ${newPath}`
  }

  async #rollBack({ message, hint }: Reason, isDataUntouched = true): Promise<void> {
    const server = this.#server
    const { volumes, first, confirm } = this.#lease
    const { kind } = first.order
    if (kind !== 'save') {
      await this.#requireReversible(message)
      // Rewind the stored step to `stop`, so that a server that takes over continues this rollback. The app is about to
      // restart on its old data, so completing the restore or move after all would lose its new writes.
      await this.#lease.update({ step: 'stop' })
      for (const { machine, order } of volumes)
        await bindVolume(server.api, order.object, machine, machine, confirm)
      await withDeadline(server, CLEANUP_TIMEOUT_MS, this.#jobContext.signal, async (signal) => {
        for (const volume of this.#replaced) await this.#staging.clear(volume, signal)
      }).catch(() => undefined)
    }

    const assurance =
      kind !== 'save' && isDataUntouched
        ? `, and ${volumes.length > 1 ? 'their' : 'its'} data is as before`
        : ''
    const text = `the ${kind} of ${this.#claims} failed${assurance}: ${message}`
    // Report the error of an automatic restore in the status, because no operator is watching its progress.
    await this.#recordOutcome(false, { message: text, hint }, ({ order }, { cluster }) =>
      cluster === server.view().cluster
        ? {}
        : { fault: { message, hint }, restoreFailedIn: order.cluster, triedAt: server.clock.now() },
    )
  }

  /**
   * Throws if the app would start on restored and current data side by side. The job then stays, with the app stopped,
   * until its remaining swaps succeed or another restore replaces it.
   */
  async #requireReversible(failure: string): Promise<void> {
    const { volumes, first } = this.#lease
    const mayBeMixed = volumes.some((volume) =>
      mayBeHalfRestored(volume, {
        ...volume.order,
        step: this.#swapped.has(volume) ? 'swap' : first.order.step,
      }),
    )
    // After a disaster, the recovery replaces all volumes anyway.
    if (!mayBeMixed || first.order.cluster !== this.#server.view().cluster) return

    const message = `the restore of ${this.#claims} may have replaced only some of the volumes, so the app stays stopped: ${failure}`
    const hint = `fix the cause, and run \`muster volume restore ${first.claim}\` again`
    // Later attempts keep the first failure, which names the cause.
    const outcome =
      first.record?.outcome?.id === first.order.id
        ? first.record.outcome
        : { id: first.order.id, ok: false, message, hint }
    this.#jobContext.report(`${outcome.message}; ${hint}`)
    await this.#lease.update({ isOneWay: true }, { outcome })
    throw new VolumeError(message, hint)
  }

  async #recordOutcome(
    ok: boolean,
    { message, hint }: Reason,
    extraFields?: (volume: JobVolume, record: VolumeRecord) => Partial<VolumeRecord>,
  ): Promise<void> {
    await this.#lease.end((volume, record) => ({
      ...extraFields?.(volume, record),
      ...(ok && { isEstablished: true }),
      outcome: { id: volume.order.id, ok, message: message.slice(0, 2_048), hint },
    }))
    this.#server.log(ok ? 'info' : 'warn', 'volume.order-ended', { message })
  }
}

const listClaims = (volumes: readonly JobVolume[]): string =>
  joinNames(volumes.map(({ claim }) => claim)).slice(0, LIST_LENGTH_MAX)

const CANCELLED_REASON: Reason = {
  message: 'the volume’s backup, restore or move was cancelled by an operator',
  hint: 'see `muster volume list`',
}
const INTERRUPTED_REASON: Reason = {
  message: 'the volume’s backup, restore or move was interrupted',
  hint: 'run the command again',
}
