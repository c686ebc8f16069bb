/**
 * Carries out an order, by the steps in features/volumes/core/record.ts. Each write to the record checks that the order is
 * still this server's, so one that was cut off does not go on beside the one that took over.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import { inMebibytes } from '../../../host/base/files/free-space.ts'
import { Unanswered } from '../calls.ts'
import {
  type Fault,
  isAlive,
  type LocalVolume,
  machineCalled,
  type Order,
  type VolumeRecord,
} from '../core/record.ts'
import type { Found } from '../core/snapshots.ts'
import { errorOf, VolumeError } from '../errors.ts'
import { bindVolume, wakeClaim, withdrawVolume } from '../kubernetes/binding.ts'
import { stopPods } from '../kubernetes/pods.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { copySnapshots, listSnapshots, type Repository } from '../restic.ts'
import { withinRoom } from '../room.ts'
import { backUp, saveHere } from './back-up.ts'
import { type BackupServer, livingMachine, type Work } from './backup-server.ts'
import { lend } from './rest-server.ts'

const REPORT_MS = 2_000
const POD_LOOK_MS = 500
/** Far beyond the 30 s that pods get by default. */
const PODS_END_MS = 10 * 60_000

export class OrderRun {
  readonly #keeper: BackupServer
  readonly #volume: LocalVolume
  readonly #lost = new AbortController()
  readonly #work: Work
  #order: Order
  #progress: string

  constructor(keeper: BackupServer, volume: LocalVolume, order: Order, signal: AbortSignal) {
    this.#keeper = keeper
    this.#volume = volume
    this.#order = order
    this.#progress = order.progress
    this.#work = {
      signal: AbortSignal.any([signal, this.#lost.signal]),
      isUrgent: true,
      say: (progress) => {
        this.#progress = progress
      },
    }
  }

  /** If this throws, the order stays, and the next look finishes or undoes it. */
  async run(job: 'carry out' | 'finish' | 'undo'): Promise<void> {
    const seen = this.#order
    this.#order = { ...seen, by: this.#keeper.site().self, at: Date.now() }
    await changeRecord(this.#keeper, this.#volume, ({ order }) => {
      if (order?.id !== seen.id || order.at !== seen.at || order.step !== seen.step)
        throw new Error('the order has changed')
      return { order: this.#order }
    })
    const reports = new ControllerLoop({
      reconcile: () => this.#note({}).then(() => REPORT_MS),
      onError: () => REPORT_MS,
    })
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
      await reports.stop()
    }
  }

  /** All that can be undone. */
  async #begin(): Promise<void> {
    const [keeper, volume, work] = [this.#keeper, this.#volume, this.#work]
    const { kind, snapshot } = this.#order
    const { method } = volume.policy
    await this.#note({ step: 'prepare' })
    if (kind === 'save') {
      if (method === null) throw new Error('its annotation forbids backups')
      await backUp(keeper, volume, method, work)
    } else if (snapshot !== null) {
      await this.#clear(snapshot.bytes)
      await this.#fetch(await this.#withinReach(snapshot))
      await this.#stopApp()
    } else {
      // While the app runs, most of the data goes to this server, and most that can fail does.
      const ahead = method === null ? null : await saveHere(keeper, volume, method, work)
      await this.#clear(ahead?.backup.bytes ?? 0)
      await this.#stopApp()
      await this.#fetch(await saveHere(keeper, volume, { kind: 'stopped' }, work))
    }
  }

  async #clear(bytes: number): Promise<void> {
    await this.#keeper.call(
      livingMachine(this.#keeper, this.#order.to),
      'clear',
      { path: this.#volume.path, bytes },
      this.#work.signal,
    )
  }

  /** A backup in the bucket comes to this server first: no other machine gets the bucket's keys. */
  async #withinReach({ store, place, id, at, cluster }: Found): Promise<Source> {
    const { own, external } = this.#keeper
    const key = await this.#keeper.key()
    const repository = await own.findOrCreate(key, this.#volume.claim, this.#work)
    if (store === 'server') return { repository, snapshot: id }
    this.#work.say(`getting the backup from ${place}`)
    const from = await external.find(({ kind }) => kind === store)?.find(key, this.#volume.claim)
    if (!from) throw new Error(`${place} no longer has the backup`)
    if (store === 'folder') return { repository: from, snapshot: id }
    await withinRoom(repository.address, 'restore', this.#work.signal, (signal) =>
      copySnapshots(from, repository, [id], { ...this.#work, signal }),
    )
    const copy = (await listSnapshots(repository, this.#work)).find(
      (one) => one.at === at && one.cluster === cluster,
    )
    if (copy === undefined) throw new Error(`${place} no longer has the backup`)
    return { repository, snapshot: copy.id }
  }

  async #fetch({ repository, snapshot }: Source): Promise<void> {
    const { to, id } = this.#order
    const { say, signal } = this.#work
    const doing = `bringing the data to ${to}`
    say(doing)
    const terms = {
      host: this.#keeper.host(),
      mayAppend: false,
      signal,
      onBytes: (sum: number) => say(`${doing}: ${inMebibytes(sum)}`),
    }
    const asked = { path: this.#volume.path, snapshot, order: id }
    await lend(repository, terms, (lent, ended) =>
      this.#keeper.call(livingMachine(this.#keeper, to), 'fetch', { ...asked, repository: lent }, ended),
    )
  }

  async #stopApp(): Promise<void> {
    const { api, site } = this.#keeper
    this.#work.say('stopping the app')
    await this.#note({ step: 'stop' })
    await withdrawVolume(api, this.#order.object)
    const began = performance.now()
    while ((await stopPods(api, this.#volume.claim, (name) => isAlive(site(), name))) > 0) {
      if (performance.now() - began > PODS_END_MS)
        throw new VolumeError(
          'its pods do not end',
          'see `kubectl get pods`; scale an app that names its machine down to 0 first',
        )
      await sleep(POD_LOOK_MS, null, { signal: this.#work.signal })
    }
  }

  async #finish(): Promise<void> {
    const keeper = this.#keeper
    const { claim, machine, path } = this.#volume
    const { id, to, step, object, cluster } = this.#order
    let aside: string | null = null
    if (step !== 'bind') {
      this.#work.say(`putting the data in place on ${to}`)
      await this.#note({ step: 'swap' })
      try {
        aside = await keeper.call(livingMachine(keeper, to), 'swap', { path, order: id }, this.#work.signal)
      } catch (error) {
        this.#work.signal.throwIfAborted()
        // The volume's own machine may be between the two renames, so no app may start there until it has answered.
        if (error instanceof Unanswered && to === machine && machineCalled(keeper.site(), to) !== null)
          throw error
        return await this.#undo(errorOf(error))
      }
    }
    this.#work.say('starting the app')
    await this.#note({ step: 'bind' })
    await bindVolume(keeper.api, object, machine, to)
    // It only saves time.
    await wakeClaim(keeper.api, claim).catch(() => undefined)
    const former =
      aside !== null
        ? `; what was there is in ${aside}`
        : to !== machine && isAlive(keeper.site(), machine)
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
        ...(to === machine && cluster === this.#volume.record?.cluster ? {} : { since: Date.now() }),
      }),
    )
  }

  async #undo({ message, hint }: Fault): Promise<void> {
    const { kind, object } = this.#order
    const { claim, machine } = this.#volume
    if (kind !== 'save') {
      // Whoever takes over from here must not finish it, since the app may have run on the old data again.
      await this.#note({ step: 'stop' })
      await bindVolume(this.#keeper.api, object, machine, machine)
      await this.#clear(0).catch(() => undefined)
    }
    const told = `the ${kind} of ${claim} failed${kind === 'save' ? '' : ', and its data is as before'}: ${message}`
    // No person follows the recovery after a fire, so the status must tell.
    await this.#end(false, { message: told, hint }, ({ cluster }) =>
      cluster === this.#keeper.site().cluster ? {} : { fault: { message, hint }, triedAt: Date.now() },
    )
  }

  async #end(
    ok: boolean,
    said: Fault,
    more?: (record: VolumeRecord) => Partial<VolumeRecord>,
  ): Promise<void> {
    await this.#change((record, { id }) => ({ ...more?.(record), order: null, outcome: { id, ok, ...said } }))
    this.#keeper.log(ok ? 'info' : 'warn', 'volume.order-ended', { message: said.message })
  }

  #note(fields: Partial<Order>): Promise<void> {
    return this.#change((_, order) => ({
      order: { ...order, ...fields, at: Date.now(), progress: this.#progress },
    }))
  }

  async #change(change: (record: VolumeRecord, order: Order) => Partial<VolumeRecord>): Promise<void> {
    await changeRecord(this.#keeper, this.#volume, (record) => {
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

const INTERRUPTED: Fault = { message: 'it was interrupted', hint: 'run the command again' }
