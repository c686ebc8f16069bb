/**
 * Executes a requested backup, restore or move of a volume, in the steps that features/volumes/core/record.ts defines.
 * Whenever this server saves its progress, it checks that it still owns the operation. A disconnected server therefore
 * stops once another server has taken over. The operation is stored in the `order` field of the volume's record.
 */

import { formatMebibytes } from '../../../host/base/files/free-space.ts'
import { NoResponseError } from '../calls.ts'
import type { Directory } from '../core/copies.ts'
import { isCreatedOnMount } from '../core/placement.ts'
import {
  isAlive,
  type LocalVolume,
  type Machine,
  machineNamed,
  type Reason,
  type StoredVolumeRequest,
  type VolumeRecord,
} from '../core/record.ts'
import type { LocatedSnapshot } from '../core/snapshots.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { NoSpaceError } from '../free-space.ts'
import { bindVolume, deleteVolumeObject, triggerClaimRebind } from '../kubernetes/binding.ts'
import { readPairings } from '../kubernetes/pairings.ts'
import { stopPods } from '../kubernetes/pods.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { commitPlacement } from '../placement/reconcile.ts'
import type { Repository } from '../restic.ts'
import { backUpVolume, reassignBackupServer, requireSourceMachine, saveToLocalRepository } from './back-up.ts'
import { type BackupServer, type JobContext, requireAliveMachine } from './backup-server.ts'
import {
  findRepositoryWithin,
  PROBE_INTERVAL_MS,
  transferTimeoutMs,
  whileResponding,
  withDeadline,
} from './deadlines.ts'
import { ensureLocalRepository, readableSnapshotsOf } from './repositories.ts'

const LEASE_RENEW_INTERVAL_MS = 2_000
const NO_SIZE = { bytes: 0 }
const CLEANUP_TIMEOUT_MS = 60_000
/** How long the stopped app waits for its former machine to set the old directory aside. */
const SET_ASIDE_TIMEOUT_MS = 10_000
/**
 * A volume move copies the running app's data in passes. It stops the app once a pass takes less than this time, or
 * after PRECOPY_PASSES_MAX passes.
 */
const PRECOPY_TARGET_DURATION_MS = 10_000
const PRECOPY_PASSES_MAX = 4
const POD_POLL_INTERVAL_MS = 500
/** How long pods may take to terminate. Their default grace period is 30 s. */
const POD_TERMINATION_TIMEOUT_MS = 10 * 60_000

export class VolumeOperation {
  readonly #server: BackupServer
  readonly #volume: LocalVolume
  readonly #leaseLost = new AbortController()
  readonly #jobContext: JobContext
  #request: StoredVolumeRequest
  #progress: string
  /** Text that is appended to the success message. */
  #successNote = ''
  /** True once the standby has confirmed that it has the volume's last writes. */
  #isHandedOver = false

  constructor(server: BackupServer, volume: LocalVolume, order: StoredVolumeRequest, signal: AbortSignal) {
    this.#server = server
    this.#volume = volume
    this.#request = order
    this.#progress = order.progress
    this.#jobContext = {
      signal: AbortSignal.any([signal, this.#leaseLost.signal]),
      isUrgent: true,
      report: (progress) => {
        this.#progress = progress
      },
    }
  }

  /**
   * Runs, completes or rolls back a volume backup, restore or move. After an exception, the scheduler calls it again.
   */
  async run(job: 'carry out' | 'finish' | 'undo'): Promise<void> {
    const initial = this.#request
    this.#request = { ...initial, by: this.#server.view().self, at: this.#server.clock.now() }
    await changeRecord(this.#server, this.#volume, ({ order }) => {
      if (
        order?.id !== initial.id ||
        order.by !== initial.by ||
        order.at !== initial.at ||
        order.step !== initial.step
      ) {
        throw new Error('the volume job was changed or taken over before this server could start it')
      }
      return { order: this.#request }
    })

    const ended = new AbortController()
    const renewals = this.#renewLease(ended.signal)
    try {
      if (job === 'undo') {
        return await this.#rollBack(initial.isCancelled ? CANCELLED_REASON : INTERRUPTED_REASON)
      }
      if (job === 'carry out' && !(await this.#prepare())) return
      if (initial.kind === 'save') {
        await this.#recordOutcome(true, { message: `${this.#volume.claim} is saved`, hint: '' })
      } else {
        await this.#finish()
      }
    } finally {
      ended.abort()
      await renewals
    }
  }

  async #renewLease(ended: AbortSignal): Promise<void> {
    while (!ended.aborted) {
      await this.#updateRequest({}).catch(() => undefined)
      await this.#server.clock.sleep(LEASE_RENEW_INTERVAL_MS, ended).catch(() => undefined)
    }
  }

  /** Runs the reversible first steps of a volume operation. Returns false if it was rolled back or reassigned. */
  async #prepare(): Promise<boolean> {
    const server = this.#server
    const volume = this.#volume
    const jobContext = this.#jobContext

    try {
      await this.#updateRequest({ step: 'prepare' })
      await withDeadline(server, transferTimeoutMs(volume), jobContext.signal, (signal) =>
        this.#transferData({ ...jobContext, signal }),
      )
      return true
    } catch (error) {
      jobContext.signal.throwIfAborted()
      const nextServer = error instanceof NoSpaceError ? await reassignBackupServer(server, volume) : null
      if (nextServer === null) {
        await this.#rollBack(toErrorReason(error))
      } else {
        await server.call(nextServer, 'wake', null, jobContext.signal)
        await this.#updateRequest({ by: nextServer.id, step: 'ordered' })
      }
      return false
    }
  }

  async #transferData(jobContext: JobContext): Promise<void> {
    const server = this.#server
    const volume = this.#volume
    const { kind, snapshot, source, pairing } = this.#request
    const { method } = volume.policy

    if (kind === 'save') {
      if (method === null) throw new Error('an annotation on the claim disables its backups')
      await backUpVolume(server, volume, this.#request.isFinal ? { kind: 'stopped' } : method, jobContext)
    } else if (pairing !== undefined) {
      await this.#takeStandbyCopy(pairing, jobContext)
    } else if (snapshot !== null) {
      await this.#clearTarget(snapshot, jobContext.signal)
      await this.#fetch(await this.#localSource(snapshot, jobContext), jobContext)
      await this.#stopApp()
    } else if (kind === 'restore') {
      // muster 0.9.0 drops `source` when it rewrites the record.
      if (source === undefined)
        throw new VolumeError('a server with an older muster changed the job', 'try again')
      await this.#restoreCopy(source, jobContext)
    } else if (!(await this.#moveDirectly(jobContext))) {
      // Back up once while the app still runs, so that only the last changes have to be copied while it is stopped.
      const precopy = method === null ? null : await saveToLocalRepository(server, volume, method, jobContext)
      await this.#clearTarget(precopy?.backup ?? NO_SIZE, jobContext.signal)
      await this.#stopApp()
      await this.#fetch(
        await saveToLocalRepository(server, volume, { kind: 'stopped' }, jobContext),
        jobContext,
      )
    }
  }

  /** Stops the app, and has the standby prepare its copy. A handover first adds the last writes to that copy. */
  async #takeStandbyCopy(id: string, { signal, report }: JobContext): Promise<void> {
    const server = this.#server
    const { machine, path } = this.#volume
    const { id: order, to } = this.#request

    // The job is stored by now, so a primary that finds its pairing ended after this check also finds the job (rule 40).
    const pairing = (await readPairings(server.api)).pairings.find((stored) => stored.id === id)
    if (!pairing?.move || pairing.epoch !== server.placements.epoch() || pairing.primary.name !== machine) {
      throw new VolumeError(`${to} is no longer the volume’s standby`, 'see `muster volume list`')
    }

    // The app is stopped only if the standby answers. `clear` would also need restic and free space there.
    await server.call(requireAliveMachine(server, to), 'look', { path }, signal)
    await this.#stopApp(pairing.move === 'failover')
    if (pairing.move === 'handover') {
      report(`copying the last changes to ${to}`)
      await server.call(requireAliveMachine(server, machine), 'flush', { pairing: id, path }, signal)
      this.#isHandedOver = true
    }
    await server.call(requireAliveMachine(server, to), 'stage', { pairing: id, path, order }, signal)
  }

  /** Copies a set-aside or unclaimed directory to the target machine, and leaves that directory as it is. */
  async #restoreCopy({ machine, path }: Directory, { signal, report }: JobContext): Promise<void> {
    await this.#clearTarget(NO_SIZE, signal)
    report(`copying ${path} from ${machine} to ${this.#request.to}`)
    await this.#sendDirectory(requireAliveMachine(this.#server, machine), path, true, signal)
    await this.#stopApp()
  }

  /** Runs one rsync pass from a directory of `source` to the staging directory on the target machine. */
  async #sendDirectory(
    source: Machine,
    sourcePath: string,
    isFinal: boolean,
    signal: AbortSignal,
  ): Promise<void> {
    const { call } = this.#server
    const { path } = this.#volume
    const order = this.#request.id
    const target = requireAliveMachine(this.#server, this.#request.to)

    const to = await call(target, 'receive', { path, order, host: target.address }, signal)
    await call(
      source,
      'send',
      { path: sourcePath, order, to: { ...to, host: target.address }, isFinal },
      signal,
    )
    await call(target, 'seal', { path, order, isFinal }, signal)
  }

  /** Moves the volume with rsync. Returns false, with the app still running, if that is not possible. */
  async #moveDirectly({ signal, report }: JobContext): Promise<boolean> {
    const { clock } = this.#server
    const { path, record } = this.#volume
    const source = await requireSourceMachine(this.#server, this.#volume, signal)
    const target = requireAliveMachine(this.#server, this.#request.to)

    const send = async (isFinal: boolean): Promise<number> => {
      const startedAt = clock.monotonic()
      report(
        isFinal
          ? `copying the last changes to ${target.name}`
          : `copying to ${target.name} while the app runs`,
      )
      await this.#sendDirectory(source, path, isFinal, signal)
      return clock.monotonic() - startedAt
    }

    await this.#clearTarget({ bytes: record?.backup?.diskBytes ?? 0 }, signal)
    try {
      for (let pass = 0; pass < PRECOPY_PASSES_MAX; pass++) {
        if ((await send(false)) < PRECOPY_TARGET_DURATION_MS) break
      }
    } catch (error) {
      signal.throwIfAborted()
      this.#successNote = `; the data could not be copied while the app ran: ${toErrorReason(error).message}`
      return false
    }

    await this.#stopApp()
    await send(true)
    return true
  }

  async #clearTarget(
    { bytes, diskBytes = bytes }: Pick<LocatedSnapshot, 'bytes' | 'diskBytes'>,
    signal: AbortSignal,
  ): Promise<void> {
    const target = requireAliveMachine(this.#server, this.#request.to)

    // Check that no other server has taken over this restore or move. The next call empties the download directory on
    // the target machine, which a newer restore could already be using.
    await this.#confirmLease()
    await this.#server.call(target, 'clear', { path: this.#volume.path, bytes, diskBytes }, signal)
  }

  /**
   * Returns a restic repository on this server from which a volume's machine can restore. A backup in S3 is first
   * downloaded to this server, because agents get no S3 credentials.
   */
  async #localSource(
    { store: kind, place: location, id, at, cluster }: LocatedSnapshot,
    jobContext: JobContext,
  ): Promise<Source> {
    const server = this.#server
    const { claim } = this.#volume
    const { localStore, offSiteStores, tools } = server
    const store = [localStore, ...offSiteStores].find((candidate) => candidate.kind === kind)
    const from =
      store && (await findRepositoryWithin(server, store, claim, PROBE_INTERVAL_MS, jobContext.signal))
    if (!store || !from) throw new Error(`${location} no longer has the backup`)
    if (kind !== 'bucket') return { repository: from, snapshot: id }

    jobContext.report(`getting the backup from ${location}`)
    const repository = await ensureLocalRepository(server, this.#volume, jobContext)
    await whileResponding(server, store, claim, jobContext.signal, (responding) =>
      tools.withinRoom(repository.address, 'restore', responding, (signal) =>
        tools.copySnapshots(from, repository, [id], { ...jobContext, signal }),
      ),
    )

    const copy = (await tools.listSnapshots(repository, jobContext).catch(readableSnapshotsOf)).find(
      (candidate) => candidate.at === at && candidate.cluster === cluster,
    )
    if (copy === undefined) throw new Error(`${location} no longer has the backup`)
    return { repository, snapshot: copy.id }
  }

  async #fetch({ repository, snapshot }: Source, { report, signal }: JobContext): Promise<void> {
    const { to, id } = this.#request
    const progressText = `bringing the data to ${to}`
    report(progressText)
    const accessOptions = {
      host: this.#server.host(),
      mayAppend: false,
      signal,
      onBytes: (totalBytes: number) => report(`${progressText}: ${formatMebibytes(totalBytes)}`),
    }

    const fetchRequest = { path: this.#volume.path, snapshot, order: id }
    await this.#server.tools.lend(repository, accessOptions, (servedRepository, ended) =>
      this.#server.call(
        requireAliveMachine(this.#server, to),
        'fetch',
        { ...fetchRequest, repository: servedRepository },
        ended,
      ),
    )
  }

  /** @param isFenced true if the pods can no longer write, so that nothing needs to wait until they have ended */
  async #stopApp(isFenced = false): Promise<void> {
    const { api, view } = this.#server
    this.#jobContext.report('stopping the app')
    await this.#updateRequest({ step: 'stop' })
    await deleteVolumeObject(api, this.#request.object, this.#confirmLease)

    const startedAt = this.#server.clock.monotonic()
    for (;;) {
      const [pod] = await stopPods(api, this.#volume.claim, (name) => !isFenced && isAlive(view(), name))
      if (pod === undefined) return
      this.#jobContext.report(`stopping the app: waiting for the pod ${pod} to terminate`)
      if (this.#server.clock.monotonic() - startedAt > POD_TERMINATION_TIMEOUT_MS) {
        throw new VolumeError(
          `the pod ${pod} did not terminate in time`,
          'check that Kubernetes runs on that machine. If the pods set nodeName, scale their workload to 0 replicas first',
        )
      }
      await this.#server.clock.sleep(POD_POLL_INTERVAL_MS, this.#jobContext.signal)
    }
  }

  async #finish(): Promise<void> {
    const server = this.#server
    const { claim, machine, path } = this.#volume
    const { id, kind, to, step, object, cluster, snapshot } = this.#request

    let previousDataPath: string | null = null
    if (step !== 'bind') {
      this.#jobContext.report(`putting the data in place on ${to}`)
      await this.#updateRequest({ step: 'swap' })
      try {
        previousDataPath = await server.call(
          requireAliveMachine(server, to),
          'swap',
          { path, order: id },
          this.#jobContext.signal,
        )
      } catch (error) {
        this.#jobContext.signal.throwIfAborted()
        // If the request to swap in the restored directory got no response, the swap may be half done. For an in-place
        // restore, throw instead of rolling back, because a rollback could start the app without its data.
        if (error instanceof NoResponseError && to === machine && machineNamed(server.view(), to) !== null) {
          throw error
        }
        // After a failed in-place swap, only the machine knows where the data is. Its error says so if the data has moved.
        return await this.#rollBack(toErrorReason(error), to !== machine)
      }
    }

    this.#jobContext.report('starting the app')
    await this.#updateRequest({ step: 'bind' })
    // From here on, a datastore restore cannot undo the job (rule 34).
    await commitPlacement(server, this.#volume, to, this.#confirmLease)
    const formerDataPath = to === machine ? null : await this.#setFormerDirectoryAside()
    await bindVolume(server.api, object, machine, to, this.#confirmLease)
    // Prompt Kubernetes to rebind the PersistentVolumeClaim now. Errors are ignored, because Kubernetes rebinds it
    // later anyway.
    await triggerClaimRebind(server.api, server.clock, claim).catch(() => undefined)

    const previousDataNote = this.#describePreviousData(previousDataPath, formerDataPath)
    await this.#recordOutcome(
      true,
      {
        message: `the volume ${claim} is on ${to}, and its app is starting${previousDataNote}${this.#successNote}`,
        hint: '',
      },
      ({ left: formerMachines }) => ({
        cluster,
        triedAt: null,
        fault: null,
        ...(kind === 'restore' && { baseline: snapshot?.bytes ?? 0 }),
        ...(cluster !== this.#volume.record?.cluster && { copies: [], copiedAt: {} }),
        left: [...new Set([...formerMachines, machine])].filter((name) => name !== to),
        ...(to === machine ? {} : { cameFrom: machine }),
        ...(to === machine && cluster === this.#volume.record?.cluster
          ? {}
          : { since: this.#server.clock.now() }),
      }),
    )
  }

  /** Returns the directory's new path. If this fails, the job `retire` tries again later. */
  async #setFormerDirectoryAside(): Promise<string | null> {
    const server = this.#server
    const { machine, path, object } = this.#volume
    const request = { path, isCreatedOnMount: isCreatedOnMount(object), keepsWorkFiles: true }

    await this.#confirmLease()
    const name = this.#isHandedOver ? 'keepAsSeed' : 'retire'
    return await withDeadline(server, SET_ASIDE_TIMEOUT_MS, this.#jobContext.signal, async (signal) =>
      server.call(requireAliveMachine(server, machine), name, request, signal),
    ).catch(() => null)
  }

  /** Returns the part of the success message that says where the volume's previous data is, if it was kept. */
  #describePreviousData(previousDataPath: string | null, formerDataPath: string | null): string {
    if (previousDataPath !== null) return `; what was there is in ${previousDataPath}`

    const { machine } = this.#volume
    return formerDataPath === null ? '' : `; ${machine} keeps the old copy as ${formerDataPath}`
  }

  async #rollBack({ message, hint }: Reason, isDataUntouched = true): Promise<void> {
    const { kind, object } = this.#request
    const { claim, machine } = this.#volume
    if (kind !== 'save') {
      // Rewind the stored step to `stop`, so that a server that takes over continues this rollback. The app is about to
      // restart on its old data, so completing the restore or move after all would lose its new writes.
      await this.#updateRequest({ step: 'stop' })
      await bindVolume(this.#server.api, object, machine, machine, this.#confirmLease)
      await withDeadline(this.#server, CLEANUP_TIMEOUT_MS, this.#jobContext.signal, (signal) =>
        this.#clearTarget(NO_SIZE, signal),
      ).catch(() => undefined)
    }

    const assurance = kind !== 'save' && isDataUntouched ? ', and its data is as before' : ''
    const text = `the ${kind} of ${claim} failed${assurance}: ${message}`
    // Report the error of an automatic restore in the status, because no operator is watching its progress.
    await this.#recordOutcome(false, { message: text, hint }, ({ cluster }) =>
      cluster === this.#server.view().cluster
        ? {}
        : {
            fault: { message, hint },
            restoreFailedIn: this.#request.cluster,
            triedAt: this.#server.clock.now(),
          },
    )
  }

  async #recordOutcome(
    ok: boolean,
    result: Reason,
    extraFields?: (record: VolumeRecord) => Partial<VolumeRecord>,
  ): Promise<void> {
    await this.#changeIfLeaseHeld((record, { id }) => ({
      ...extraFields?.(record),
      ...(ok && { isEstablished: true }),
      order: null,
      outcome: { id, ok, ...result },
    }))
    this.#server.log(ok ? 'info' : 'warn', 'volume.order-ended', { message: result.message })
  }

  /** Renews this server's lease on the operation, and throws if it has lost the lease. */
  readonly #confirmLease = (): Promise<void> => this.#updateRequest({})

  #updateRequest(fields: Partial<StoredVolumeRequest>): Promise<void> {
    return this.#changeIfLeaseHeld((_, order) => ({
      order: { ...order, ...fields, at: this.#server.clock.now(), progress: this.#progress },
    }))
  }

  async #changeIfLeaseHeld(
    change: (record: VolumeRecord, order: StoredVolumeRequest) => Partial<VolumeRecord>,
  ): Promise<void> {
    await changeRecord(this.#server, this.#volume, (record) => {
      if (record.order?.id === this.#request.id && record.order.by === this.#request.by) {
        return change(record, record.order)
      }
      this.#leaseLost.abort(new Error('another server has taken over the job'))
      throw this.#leaseLost.signal.reason
    })
  }
}

interface Source {
  readonly repository: Repository
  readonly snapshot: string
}

const CANCELLED_REASON: Reason = {
  message: 'the volume’s backup, restore or move was cancelled by an operator',
  hint: 'see `muster volume list`',
}
const INTERRUPTED_REASON: Reason = {
  message: 'the volume’s backup, restore or move was interrupted',
  hint: 'run the command again',
}
