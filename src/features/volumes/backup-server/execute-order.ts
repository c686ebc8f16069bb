/**
 * Executes an order, in the steps of features/volumes/core/record.ts. Each write to the record checks that this server
 * still owns the order, so a server that was disconnected stops once another server has taken over.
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
import { backUp, saveHere } from './back-up.ts'
import { type BackupServer, livingMachine, type Work } from './backup-server.ts'

const RENEW_MS = 2_000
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

  /** If this throws, the order remains, and the scheduler's next pass finishes or undoes it. */
  async run(job: 'carry out' | 'finish' | 'undo'): Promise<void> {
    const seen = this.#order
    this.#order = { ...seen, by: this.#server.view().self, at: this.#server.clock.now() }
    await changeRecord(this.#server, this.#volume, ({ order }) => {
      if (order?.id !== seen.id || order.at !== seen.at || order.step !== seen.step)
        throw new Error('the order has changed')
      return { order: this.#order }
    })
    const ended = new AbortController()
    const renewals = this.#renewLease(ended.signal)
    try {
      const fault =
        job === 'undo'
          ? INTERRUPTED
          : job === 'carry out'
            ? await this.#begin().then(() => null, errorOf)
            : null
      this.#work.signal.throwIfAborted()
      if (fault !== null) await this.#undo(fault)
      else if (seen.kind === 'save')
        await this.#end(true, { message: `${this.#volume.claim} is saved`, hint: '' })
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

  /** Runs the steps that can still be undone. */
  async #begin(): Promise<void> {
    const [server, volume, work] = [this.#server, this.#volume, this.#work]
    const { kind, snapshot } = this.#order
    const { method } = volume.policy
    await this.#update({ step: 'prepare' })
    if (kind === 'save') {
      if (method === null) throw new Error('its annotation forbids backups')
      await backUp(server, volume, method, work)
    } else if (snapshot !== null) {
      await this.#clear(snapshot.bytes, snapshot.diskBytes)
      await this.#fetch(await this.#localSource(snapshot))
      await this.#stopApp()
    } else {
      // While the app runs, most of the data goes to this server, and most that can fail does.
      const ahead = method === null ? null : await saveHere(server, volume, method, work)
      await this.#clear(ahead?.backup.bytes ?? 0)
      await this.#stopApp()
      await this.#fetch(await saveHere(server, volume, { kind: 'stopped' }, work))
    }
  }

  async #clear(bytes: number, diskBytes = bytes): Promise<void> {
    await this.#server.call(
      livingMachine(this.#server, this.#order.to),
      'clear',
      { path: this.#volume.path, bytes, diskBytes },
      this.#work.signal,
    )
  }

  /** Returns a repository that this server can serve. A bucket's backup is downloaded first: agents get no S3 credentials. */
  async #localSource({ store, place, id, at, cluster }: Found): Promise<Source> {
    const { own, external } = this.#server
    const key = await this.#server.key()
    const repository = await own.findOrCreate(key, this.#volume.claim, this.#work)
    if (store === 'server') return { repository, snapshot: id }
    this.#work.report(`getting the backup from ${place}`)
    const from = await external.find(({ kind }) => kind === store)?.find(key, this.#volume.claim)
    if (!from) throw new Error(`${place} no longer has the backup`)
    if (store === 'folder') return { repository: from, snapshot: id }
    await this.#server.tools.withinRoom(repository.address, 'restore', this.#work.signal, (signal) =>
      this.#server.tools.copySnapshots(from, repository, [id], { ...this.#work, signal }),
    )
    const copy = (await this.#server.tools.listSnapshots(repository, this.#work)).find(
      (one) => one.at === at && one.cluster === cluster,
    )
    if (copy === undefined) throw new Error(`${place} no longer has the backup`)
    return { repository, snapshot: copy.id }
  }

  async #fetch({ repository, snapshot }: Source): Promise<void> {
    const { to, id } = this.#order
    const { report, signal } = this.#work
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
    await withdrawVolume(api, this.#order.object)
    const began = this.#server.clock.monotonic()
    while ((await stopPods(api, this.#volume.claim, (name) => isAlive(view(), name))) > 0) {
      if (this.#server.clock.monotonic() - began > PODS_END_MS)
        throw new VolumeError(
          'its pods do not end',
          'see `kubectl get pods`; scale an app that names its machine down to 0 first',
        )
      await this.#server.clock.sleep(POD_POLL_MS, this.#work.signal)
    }
  }

  async #finish(): Promise<void> {
    const server = this.#server
    const { claim, machine, path } = this.#volume
    const { id, to, step, object, cluster } = this.#order
    let aside: string | null = null
    if (step !== 'bind') {
      this.#work.report(`putting the data in place on ${to}`)
      await this.#update({ step: 'swap' })
      try {
        aside = await server.call(livingMachine(server, to), 'swap', { path, order: id }, this.#work.signal)
      } catch (error) {
        this.#work.signal.throwIfAborted()
        // The volume's own machine may be between the two renames, so no app may start there until it has answered.
        if (error instanceof Unanswered && to === machine && machineCalled(server.view(), to) !== null)
          throw error
        return await this.#undo(errorOf(error))
      }
    }
    this.#work.report('starting the app')
    await this.#update({ step: 'bind' })
    await bindVolume(server.api, object, machine, to)
    // This only speeds up the binding, so errors are ignored.
    await wakeClaim(server.api, server.clock, claim).catch(() => undefined)
    const former =
      aside !== null
        ? `; what was there is in ${aside}`
        : to !== machine && isAlive(server.view(), machine)
          ? `; ${machine} keeps the old copy as ${path}.aside-…`
          : ''
    await this.#end(
      true,
      { message: `${claim} is on ${to}, and its app is starting${former}`, hint: '' },
      ({ left }) => ({
        cluster,
        triedAt: null,
        fault: null,
        left: [...new Set([...left, machine])].filter((name) => name !== to),
        ...(to === machine ? {} : { cameFrom: machine }),
        ...(to === machine && cluster === this.#volume.record?.cluster
          ? {}
          : { since: this.#server.clock.now() }),
      }),
    )
  }

  async #undo({ message, hint }: Reason): Promise<void> {
    const { kind, object } = this.#order
    const { claim, machine } = this.#volume
    if (kind !== 'save') {
      // A server that takes over from here must also undo, since the app may have run on the old data again.
      await this.#update({ step: 'stop' })
      await bindVolume(this.#server.api, object, machine, machine)
      await this.#clear(0).catch(() => undefined)
    }
    const text = `the ${kind} of ${claim} failed${kind === 'save' ? '' : ', and its data is as before'}: ${message}`
    // No operator follows an automatic recovery, so its error goes into the status.
    await this.#end(false, { message: text, hint }, ({ cluster }) =>
      cluster === this.#server.view().cluster
        ? {}
        : { fault: { message, hint }, triedAt: this.#server.clock.now() },
    )
  }

  async #end(
    ok: boolean,
    result: Reason,
    more?: (record: VolumeRecord) => Partial<VolumeRecord>,
  ): Promise<void> {
    await this.#change((record, { id }) => ({
      ...more?.(record),
      order: null,
      outcome: { id, ok, ...result },
    }))
    this.#server.log(ok ? 'info' : 'warn', 'volume.order-ended', { message: result.message })
  }

  #update(fields: Partial<Order>): Promise<void> {
    return this.#change((_, order) => ({
      order: { ...order, ...fields, at: this.#server.clock.now(), progress: this.#progress },
    }))
  }

  async #change(change: (record: VolumeRecord, order: Order) => Partial<VolumeRecord>): Promise<void> {
    await changeRecord(this.#server, this.#volume, (record) => {
      if (record.order?.id === this.#order.id && record.order.by === this.#order.by)
        return change(record, record.order)
      this.#lost.abort(new Error('another server has taken the order over'))
      throw this.#lost.signal.reason
    })
  }
}

interface Source {
  readonly repository: Repository
  readonly snapshot: string
}

const INTERRUPTED: Reason = { message: 'it was interrupted', hint: 'run the command again' }
