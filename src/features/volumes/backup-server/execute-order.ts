/**
 * Executes a requested backup, restore or move of a volume, in the steps that features/volumes/core/record.ts defines.
 * Whenever this server saves its progress, it checks that it still owns the operation. A disconnected server therefore
 * stops once another server has taken over.
 */

import { inMebibytes } from '../../../host/base/files/free-space.ts'
import { Unanswered } from '../calls.ts'
import {
  isAlive,
  type LocalVolume,
  machineCalled,
  type Order,
  type Reason,
  type VolumeRecord,
} from '../core/record.ts'
import type { Found } from '../core/snapshots.ts'
import { errorOf, VolumeError } from '../errors.ts'
import { bindVolume, wakeClaim, withdrawVolume } from '../kubernetes/binding.ts'
import { stopPods } from '../kubernetes/pods.ts'
import { changeRecord } from '../kubernetes/records.ts'
import type { Repository } from '../restic.ts'
import { NoRoom } from '../room.ts'
import { backUp, passOver, saveHere, sourceOf } from './back-up.ts'
import { type BackupServer, livingMachine, type Work } from './backup-server.ts'
import { findWithin, PROBE_MS, transferMs, whileResponding, withDeadline } from './deadlines.ts'
import { ownRepository, readableOf } from './repositories.ts'

const RENEW_MS = 2_000
const NO_SIZE = { bytes: 0 }
const CLEAN_UP_MS = 60_000
/**
 * A volume move copies the running app's data in passes. It stops the app once a pass takes less than this time, or
 * after AHEAD_PASSES_MAX passes.
 */
const AHEAD_MS = 10_000
const AHEAD_PASSES_MAX = 4
const POD_POLL_MS = 500
/** How long pods may take to terminate. Their default grace period is 30 s. */
const PODS_END_MS = 10 * 60_000

export class OrderRun {
  readonly #server: BackupServer
  readonly #volume: LocalVolume
  readonly #lost = new AbortController()
  readonly #work: Work
  #order: Order
  #progress: string
  #caveat = ''

  constructor(server: BackupServer, volume: LocalVolume, order: Order, signal: AbortSignal) {
    this.#server = server
    this.#volume = volume
    this.#order = order
    this.#progress = order.progress
    this.#work = {
      signal: AbortSignal.any([signal, this.#lost.signal]),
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
    const seen = this.#order
    this.#order = { ...seen, by: this.#server.view().self, at: this.#server.clock.now() }
    await changeRecord(this.#server, this.#volume, ({ order }) => {
      if (order?.id !== seen.id || order.by !== seen.by || order.at !== seen.at || order.step !== seen.step) {
        throw new Error('the volume job was changed or taken over before this server could start it')
      }
      return { order: this.#order }
    })
    const ended = new AbortController()
    const renewals = this.#renewLease(ended.signal)
    try {
      if (job === 'undo') return await this.#undo(seen.isCancelled ? CANCELLED : INTERRUPTED)
      if (job === 'carry out' && !(await this.#prepare())) return
      if (seen.kind === 'save') await this.#end(true, { message: `${this.#volume.claim} is saved`, hint: '' })
      else await this.#finish()
    } finally {
      ended.abort()
      await renewals
    }
  }

  async #renewLease(ended: AbortSignal): Promise<void> {
    while (!ended.aborted) {
      await this.#update({}).catch(() => undefined)
      await this.#server.clock.sleep(RENEW_MS, ended).catch(() => undefined)
    }
  }

  /** Runs the reversible first steps of a volume operation. Returns false if it was rolled back or reassigned. */
  async #prepare(): Promise<boolean> {
    const server = this.#server
    const volume = this.#volume
    const work = this.#work
    try {
      await this.#update({ step: 'prepare' })
      await withDeadline(server, transferMs(volume), work.signal, (signal) =>
        this.#begin({ ...work, signal }),
      )
      return true
    } catch (error) {
      work.signal.throwIfAborted()
      const next = error instanceof NoRoom ? await passOver(server, volume) : null
      if (next === null) {
        await this.#undo(errorOf(error))
      } else {
        await server.call(next, 'wake', null, work.signal)
        await this.#update({ by: next.id, step: 'ordered' })
      }
      return false
    }
  }

  async #begin(work: Work): Promise<void> {
    const server = this.#server
    const volume = this.#volume
    const { kind, snapshot } = this.#order
    const { method } = volume.policy
    if (kind === 'save') {
      if (method === null) throw new Error('an annotation on the claim disables its backups')
      await backUp(server, volume, this.#order.isFinal ? { kind: 'stopped' } : method, work)
    } else if (snapshot !== null) {
      await this.#clear(snapshot, work.signal)
      await this.#fetch(await this.#localSource(snapshot, work), work)
      await this.#stopApp()
    } else if (!(await this.#moveDirectly(work))) {
      // Back up once while the app still runs, so that only the last changes have to be copied while it is stopped.
      const ahead = method === null ? null : await saveHere(server, volume, method, work)
      await this.#clear(ahead?.backup ?? NO_SIZE, work.signal)
      await this.#stopApp()
      await this.#fetch(await saveHere(server, volume, { kind: 'stopped' }, work), work)
    }
  }

  /** Moves the volume with rsync. Returns false, with the app still running, if that is not possible. */
  async #moveDirectly({ signal, report }: Work): Promise<boolean> {
    const { call, clock } = this.#server
    const { path, record } = this.#volume
    const order = this.#order.id
    const source = await sourceOf(this.#server, this.#volume, signal)
    const target = livingMachine(this.#server, this.#order.to)

    const send = async (isFinal: boolean): Promise<number> => {
      const began = clock.monotonic()
      report(
        isFinal
          ? `copying the last changes to ${target.name}`
          : `copying to ${target.name} while the app runs`,
      )
      const to = await call(target, 'receive', { path, order, host: target.address }, signal)
      await call(source, 'send', { path, order, to: { ...to, host: target.address }, isFinal }, signal)
      await call(target, 'seal', { path, order, isFinal }, signal)
      return clock.monotonic() - began
    }

    await this.#clear({ bytes: record?.backup?.diskBytes ?? 0 }, signal)
    try {
      for (let pass = 0; pass < AHEAD_PASSES_MAX; pass++) if ((await send(false)) < AHEAD_MS) break
    } catch (error) {
      signal.throwIfAborted()
      this.#caveat = `; the data could not be copied while the app ran: ${errorOf(error).message}`
      return false
    }
    await this.#stopApp()
    await send(true)
    return true
  }

  async #clear(
    { bytes, diskBytes = bytes }: Pick<Found, 'bytes' | 'diskBytes'>,
    signal: AbortSignal,
  ): Promise<void> {
    const target = livingMachine(this.#server, this.#order.to)
    // Check that no other server has taken over this restore or move. The next call empties the download directory on
    // the target machine, which a newer restore could already be using.
    await this.#confirm()
    await this.#server.call(target, 'clear', { path: this.#volume.path, bytes, diskBytes }, signal)
  }

  /**
   * Returns a restic repository on this server from which a volume's machine can restore. A backup in S3 is first
   * downloaded to this server, because agents get no S3 credentials.
   */
  async #localSource({ store: kind, place, id, at, cluster }: Found, work: Work): Promise<Source> {
    const server = this.#server
    const { claim } = this.#volume
    const { own, external, tools } = server
    const store = [own, ...external].find((one) => one.kind === kind)
    const from = store && (await findWithin(server, store, claim, PROBE_MS, work.signal))
    if (!store || !from) throw new Error(`${place} no longer has the backup`)
    if (kind !== 'bucket') return { repository: from, snapshot: id }
    work.report(`getting the backup from ${place}`)
    const repository = await ownRepository(server, this.#volume, work)
    await whileResponding(server, store, claim, work.signal, (responding) =>
      tools.withinRoom(repository.address, 'restore', responding, (signal) =>
        tools.copySnapshots(from, repository, [id], { ...work, signal }),
      ),
    )
    const copy = (await tools.listSnapshots(repository, work).catch(readableOf)).find(
      (one) => one.at === at && one.cluster === cluster,
    )
    if (copy === undefined) throw new Error(`${place} no longer has the backup`)
    return { repository, snapshot: copy.id }
  }

  async #fetch({ repository, snapshot }: Source, { report, signal }: Work): Promise<void> {
    const { to, id } = this.#order
    const doing = `bringing the data to ${to}`
    report(doing)
    const terms = {
      host: this.#server.host(),
      mayAppend: false,
      signal,
      onBytes: (sum: number) => report(`${doing}: ${inMebibytes(sum)}`),
    }
    const asked = { path: this.#volume.path, snapshot, order: id }
    await this.#server.tools.lend(repository, terms, (lent, ended) =>
      this.#server.call(livingMachine(this.#server, to), 'fetch', { ...asked, repository: lent }, ended),
    )
  }

  async #stopApp(): Promise<void> {
    const { api, view } = this.#server
    this.#work.report('stopping the app')
    await this.#update({ step: 'stop' })
    await withdrawVolume(api, this.#order.object, this.#confirm)
    const began = this.#server.clock.monotonic()
    for (;;) {
      const [pod] = await stopPods(api, this.#volume.claim, (name) => isAlive(view(), name))
      if (pod === undefined) return
      this.#work.report(`stopping the app: waiting for the pod ${pod} to terminate`)
      if (this.#server.clock.monotonic() - began > PODS_END_MS) {
        throw new VolumeError(
          `the pod ${pod} did not terminate in time`,
          'check that Kubernetes runs on that machine. If the pods set nodeName, scale their workload to 0 replicas first',
        )
      }
      await this.#server.clock.sleep(POD_POLL_MS, this.#work.signal)
    }
  }

  async #finish(): Promise<void> {
    const server = this.#server
    const { claim, machine, path } = this.#volume
    const { id, to, step, object, cluster, snapshot } = this.#order
    let aside: string | null = null
    if (step !== 'bind') {
      this.#work.report(`putting the data in place on ${to}`)
      await this.#update({ step: 'swap' })
      try {
        aside = await server.call(livingMachine(server, to), 'swap', { path, order: id }, this.#work.signal)
      } catch (error) {
        this.#work.signal.throwIfAborted()
        // If the request to swap in the restored directory got no response, the swap may be half done. For an in-place
        // restore, throw instead of rolling back, because a rollback could start the app without its data.
        if (error instanceof Unanswered && to === machine && machineCalled(server.view(), to) !== null) {
          throw error
        }
        // After a failed in-place swap, only the machine knows where the data is. Its error says so if the data has moved.
        return await this.#undo(errorOf(error), to !== machine)
      }
    }
    this.#work.report('starting the app')
    await this.#update({ step: 'bind' })
    await bindVolume(server.api, object, machine, to, this.#confirm)
    // Prompt Kubernetes to rebind the PersistentVolumeClaim now. Errors are ignored, because Kubernetes rebinds it
    // later anyway.
    await wakeClaim(server.api, server.clock, claim).catch(() => undefined)
    const former =
      aside !== null
        ? `; what was there is in ${aside}`
        : to !== machine && isAlive(server.view(), machine)
          ? `; ${machine} keeps the old copy as ${path}.aside-…`
          : ''
    await this.#end(
      true,
      {
        message: `the volume ${claim} is on ${to}, and its app is starting${former}${this.#caveat}`,
        hint: '',
      },
      ({ left }) => ({
        cluster,
        triedAt: null,
        fault: null,
        ...(snapshot && { baseline: snapshot.bytes }),
        ...(cluster !== this.#volume.record?.cluster && { copies: [], copiedAt: {} }),
        left: [...new Set([...left, machine])].filter((name) => name !== to),
        ...(to === machine ? {} : { cameFrom: machine }),
        ...(to === machine && cluster === this.#volume.record?.cluster
          ? {}
          : { since: this.#server.clock.now() }),
      }),
    )
  }

  async #undo({ message, hint }: Reason, isDataUntouched = true): Promise<void> {
    const { kind, object } = this.#order
    const { claim, machine } = this.#volume
    if (kind !== 'save') {
      // Rewind the stored step to `stop`, so that a server that takes over continues this rollback. The app is about to
      // restart on its old data, so completing the restore or move after all would lose its new writes.
      await this.#update({ step: 'stop' })
      await bindVolume(this.#server.api, object, machine, machine, this.#confirm)
      await withDeadline(this.#server, CLEAN_UP_MS, this.#work.signal, (signal) =>
        this.#clear(NO_SIZE, signal),
      ).catch(() => undefined)
    }
    const assurance = kind !== 'save' && isDataUntouched ? ', and its data is as before' : ''
    const text = `the ${kind} of ${claim} failed${assurance}: ${message}`
    // Report the error of an automatic restore in the status, because no operator is watching its progress.
    await this.#end(false, { message: text, hint }, ({ cluster }) =>
      cluster === this.#server.view().cluster
        ? {}
        : {
            fault: { message, hint },
            restoreFailedIn: this.#order.cluster,
            triedAt: this.#server.clock.now(),
          },
    )
  }

  async #end(
    ok: boolean,
    result: Reason,
    more?: (record: VolumeRecord) => Partial<VolumeRecord>,
  ): Promise<void> {
    await this.#change((record, { id }) => ({
      ...more?.(record),
      ...(ok && { isEstablished: true }),
      order: null,
      outcome: { id, ok, ...result },
    }))
    this.#server.log(ok ? 'info' : 'warn', 'volume.order-ended', { message: result.message })
  }

  readonly #confirm = (): Promise<void> => this.#update({})

  #update(fields: Partial<Order>): Promise<void> {
    return this.#change((_, order) => ({
      order: { ...order, ...fields, at: this.#server.clock.now(), progress: this.#progress },
    }))
  }

  async #change(change: (record: VolumeRecord, order: Order) => Partial<VolumeRecord>): Promise<void> {
    await changeRecord(this.#server, this.#volume, (record) => {
      if (record.order?.id === this.#order.id && record.order.by === this.#order.by) {
        return change(record, record.order)
      }
      this.#lost.abort(new Error('another server has taken over the job'))
      throw this.#lost.signal.reason
    })
  }
}

interface Source {
  readonly repository: Repository
  readonly snapshot: string
}

const CANCELLED: Reason = {
  message: 'the volume’s backup, restore or move was cancelled by an operator',
  hint: 'see `muster volume list`',
}
const INTERRUPTED: Reason = {
  message: 'the volume’s backup, restore or move was interrupted',
  hint: 'run the command again',
}
