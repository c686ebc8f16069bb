/**
 * Runs this machine's part of `muster shutdown`, driven by the state that it stores on disk (core/shutdown/request.ts).
 */

import { aborted, isDeepStrictEqual } from 'node:util'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { type CommandAnswer, refusedAnswer } from '../../core/plan/commands.ts'
import { memberOf } from '../../core/plan/plan.ts'
import {
  advanceShutdownRecord,
  mergeShutdownRequest,
  type ShutdownRecord,
  type ShutdownRequestMessage,
  shutdownHoldOf,
} from '../../core/shutdown/request.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import { answerToCall, mayRequestShutdown } from './core/calls.ts'
import { areAllBack, type RestartView, shutdownProblems } from './core/return.ts'
import type { ShutdownProgress, ShutdownReport } from './core/stages.ts'
import type { ShutdownMachine } from './machine.ts'
import { RestartAfterShutdown } from './restart-after-shutdown.ts'
import { isServing, otherMembers, ShutdownSequence } from './shutdown-sequence.ts'

export type ShutdownRequest = Pick<ShutdownRequestMessage, 'who' | 'why' | 'timeoutMs'>

const SHUTDOWN_POLL_INTERVAL_MS = 250
const RESTART_POLL_INTERVAL_MS = 2_000
/**
 * How often to look for Nodes that a past shutdown left cordoned, while no shutdown is in progress. Such Nodes can
 * appear at any time, if a user restores a backup that was taken during a shutdown.
 */
const IDLE_POLL_INTERVAL_MS = 60_000
/** How long app alerts stay suppressed when the cluster restarts after a shutdown, to give all apps time to start. */
const APPS_START_GRACE_MS = 5 * 60_000

export class Shutdown {
  readonly #machine: ShutdownMachine
  readonly #restart: RestartAfterShutdown
  readonly #loop: ControllerLoop
  #record: ShutdownRecord | null
  #sequence: ShutdownSequence | null = null
  readonly #writes = new SerialQueue()
  /** The cluster state, cached for `problems()`. That method cannot call `status()`, because `status()` calls it. */
  #restartView: RestartView | null = null
  /** The uptime at which the cluster was last seen to be starting up after a shutdown. */
  #lastRestartingAt = Number.NEGATIVE_INFINITY
  /**
   * Resolves when the shutdown state next changes. The progress stream waits on this promise, so that the CLI receives
   * the final update before the machine powers off.
   */
  #changed = Promise.withResolvers<void>()

  constructor(machine: ShutdownMachine, record: ShutdownRecord | null) {
    this.#machine = machine
    this.#record = record
    this.#restart = new RestartAfterShutdown(machine)
    if (record?.phase === 'returning') this.#save(record)
    this.#loop = new ControllerLoop({
      reconcile: (woken) => this.#reconcile(woken),
      onError: (error) => {
        machine.log('warn', 'shutdown.retry', { message: errorText(error) })
        return this.#pollIntervalMs()
      },
    })
  }

  /** Starts a cluster shutdown, and returns its progress stream. The shutdown continues even if nobody reads it. */
  begin(request: ShutdownRequest): CommandAnswer | AsyncIterable<ShutdownProgress> {
    const { id } = this.#machine
    const plan = this.#machine.plan()
    if (plan === null || memberOf(plan, id) === undefined) {
      return refusedAnswer(
        'this machine is not in a cluster',
        'run `poweroff` to shut down only this machine',
      )
    }
    if (!mayRequestShutdown(plan, id)) {
      const servers = plan.members.flatMap(({ name, role }) => (role === 'server' ? name : []))
      return refusedAnswer(
        'only a server can shut the cluster down',
        `run the command on ${servers.join(' or ')}, or with --cluster and an operator’s key`,
      )
    }

    const { boot, now } = this.#machine.uptime()
    const until = now + request.timeoutMs
    const remarks = { apps: null, backup: null }
    this.#acceptRequest({ ...request, ids: [crypto.randomUUID()], boot, until, stage: 'announce', remarks })
    return this.#streamProgress(this.#ensureSequence())
  }

  /** Handles another member's shutdown call. */
  answer(request: ShutdownRequestMessage | null, from: NodeId): ShutdownReport {
    const { plan, status, uptime } = this.#machine
    const isFromServer = mayRequestShutdown(plan(), from)
    if (request !== null && isFromServer) {
      this.#acceptRequest(request)
      this.#sequence?.calls.recordRequestFrom(from, request)
    }
    return {
      ...uptime(),
      ...answerToCall(this.#record, request, isFromServer),
      isServing: isServing(status()),
    }
  }

  suppressesAlerts(about: 'machines' | 'apps'): boolean {
    if (shutdownHoldOf(this.#record) !== null) return true
    return about === 'apps' && this.#machine.uptime().now < this.#lastRestartingAt + APPS_START_GRACE_MS
  }

  problems(): HostProblem[] {
    return shutdownProblems(this.#record, this.#restartView)
  }

  stop(): void {
    this.#sequence?.stop()
    void this.#loop.stop()
  }

  #acceptRequest(request: ShutdownRequestMessage): void {
    const { id, uptime } = this.#machine
    const alive = [id, ...otherMembers(this.#machine).flatMap((other) => (other.alive ? other.id : []))]
    // Expire the state of any earlier shutdown first, so that the new request is not merged into it. The periodic check
    // for expiry may not have run yet.
    this.#expireRecord()
    const record = mergeShutdownRequest(this.#record, request, uptime(), alive)
    if (record !== null) this.#updateRecord(record)
    // Run a shutdown step immediately, so that the response to this request reports up-to-date progress.
    if (record?.phase === 'going') this.#ensureSequence().step()
  }

  #expireRecord(): void {
    if (this.#record !== null) this.#updateRecord(advanceShutdownRecord(this.#record, this.#machine.uptime()))
  }

  async *#streamProgress(sequence: ShutdownSequence): AsyncGenerator<ShutdownProgress> {
    let lastProgress: ShutdownProgress | null = null
    for (;;) {
      const isOver = sequence.isPoweringOff || sequence !== this.#sequence || this.#loop.stopped.aborted
      const progress = sequence.progress()
      if (!isDeepStrictEqual(progress, lastProgress)) yield progress
      if (isOver) return
      lastProgress = progress
      await Promise.race([this.#machine.clock.sleep(SHUTDOWN_POLL_INTERVAL_MS), this.#changed.promise])
    }
  }

  #updateRecord(record: ShutdownRecord): void {
    const previous = this.#record
    if (isDeepStrictEqual(record, previous)) return

    const { log, onHold, power } = this.#machine
    this.#record = record
    this.#save(record)
    this.#changed.resolve()
    this.#changed = Promise.withResolvers()
    this.#sequence?.calls.callAgain()
    this.#loop.wake()

    const { phase, stage, who, why, remarks, failure } = record
    if (phase === 'going' && previous?.phase !== 'going') log('info', 'shutdown.begun', { who, why })
    if (phase === 'going' && stage !== previous?.stage) log('info', 'shutdown.stage', { stage, ...remarks })

    if (phase === previous?.phase) return
    onHold(shutdownHoldOf(record))
    if (phase === 'over') log('info', 'shutdown.over', {})

    if (previous?.phase !== 'going') return
    log('error', 'shutdown.failed', { message: failure })
    this.#sequence?.stop()
    this.#sequence = null
    void power.undo().catch(() => undefined)
  }

  /** Saves the shutdown state. Write errors are reported elsewhere, and must not prevent the power-off. */
  #save(record: ShutdownRecord): void {
    this.#writes
      .run(() => (record === this.#record ? this.#machine.saveRecord(record) : undefined))
      .catch(() => undefined)
  }

  #ensureSequence(): ShutdownSequence {
    this.#sequence ??= new ShutdownSequence(this.#machine, {
      current: () => {
        if (this.#record === null) throw new Error('there is no shutdown')
        return this.#record
      },
      change: (record) => this.#updateRecord(record),
      whenSaved: () => this.#writes.idle(),
      wake: () => this.#loop.wake(),
    })
    return this.#sequence
  }

  async #reconcile(woken: AbortSignal): Promise<number> {
    const { status, members, uptime } = this.#machine
    this.#expireRecord()
    const record = this.#record
    if (record?.phase === 'going') {
      this.#ensureSequence().step()
      return SHUTDOWN_POLL_INTERVAL_MS
    }

    if (record?.phase === 'returning' || this.#restart.areAppsStopped) this.#lastRestartingAt = uptime().now
    // Restart the apps that the last cluster shutdown stopped. Stop waiting if a new shutdown is requested (`woken`),
    // so that a hanging Kubernetes API call cannot delay it.
    await Promise.race([this.#restart.startAppsIfDue(woken), aborted(woken, woken)])
    if (record?.phase !== 'returning') return this.#pollIntervalMs()

    this.#restartView = { cluster: status().cluster, nodes: members() }
    const isOver =
      !this.#restart.areAppsStopped &&
      areAllBack(record, this.#restartView) &&
      (await this.#restart.isShutdownOver(woken))
    if (isOver && !woken.aborted) this.#updateRecord({ ...record, phase: 'over' })
    return RESTART_POLL_INTERVAL_MS
  }

  #pollIntervalMs(): number {
    const hold = shutdownHoldOf(this.#record)
    if (hold === 'going') return SHUTDOWN_POLL_INTERVAL_MS
    return hold === 'returning' || this.#restart.areAppsStopped
      ? RESTART_POLL_INTERVAL_MS
      : IDLE_POLL_INTERVAL_MS
  }
}
