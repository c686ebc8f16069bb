/**
 * Takes this machine out of service before it leaves the cluster or loses its role (rule 31 of docs/protocol.md). It
 * hands over the shared address, and then runs the same drain as before a reboot. The requesting daemon must keep
 * asking, so the machine returns to service by itself if the command is refused or interrupted.
 */

import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { ADDRESS_PROMISE_DURATION_MS, APPS_OVERDUE_AFTER_MS } from '../../core/base/timing.ts'
import { staysDrained } from '../../core/departure-drain.ts'
import type { Member } from '../../core/plan/genesis.ts'
import { isServer, memberOf } from '../../core/plan/plan.ts'
import type { ObservedDistributionState } from '../../core/plan/specs.ts'
import { machinesInMaintenance } from '../../core/status/cluster-events.ts'
import type { DepartureProgress } from '../../core/status/health.ts'
import type { WriteLog } from '../base/log/log.ts'
import type { NodeDrainer } from '../distribution/node-drainer.ts'
import { handleCall, type PeerCallHandler } from '../net/rpc/call.ts'
import { PeerCallError } from '../net/rpc/protocol.ts'
import { type GuardedCommandDrain, startGuardedCommandDrain } from '../os/guarded-commands/drain.ts'
import type { CoreDriver } from '../state/core-driver.ts'
import {
  CANCEL_DRAIN_CALL,
  DRAIN_CALL,
  type DrainReport,
  type DrainRequest,
  previewSignedDeparture,
  REPORT_TEXT_MAX,
} from './drain-call.ts'

export interface SelfDrainOptions {
  readonly self: NodeId
  readonly driver: Pick<CoreDriver, 'handle' | 'plan' | 'status' | 'previewDeparture'>
  readonly drainer: NodeDrainer
  readonly drainTimeoutMs: number
  /** The path of a marker file that tells a restarted daemon to uncordon the Node. */
  readonly markerPath: string
  kubernetes(): Pick<ObservedDistributionState, 'running' | 'ready'>
  readonly log: WriteLog
}

/** How long a request waits for the drain to end. This keeps the caller within the RPC rate limit. */
const ANSWER_TIMEOUT_MS = 2_000
const CHECK_INTERVAL_MS = 1_000
/** Voters grant no new lease for ADDRESS_PROMISE_DURATION_MS after a restart or a change of the servers. */
const HANDOVER_TIMEOUT_MS = 2 * ADDRESS_PROMISE_DURATION_MS
const HANDOVER_POLL_INTERVAL_MS = 100
/** How long a drain waits for a k3s or k0s that is not ready. Its kubelet could not stop the evicted pods. */
const UNREADY_TIMEOUT_MS = 30_000

const CANCELLED = { state: 'running', waiting: 'was cancelled', isCancelled: true } as const

interface Departure {
  readonly id: string
  readonly member: Member
  readonly abortController: AbortController
  readonly timer: NodeJS.Timeout
  /** The two steps resolve to a warning, or to null if they have succeeded. */
  readonly handover: Promise<string | null>
  eviction: Promise<string | null> | null
  /** What the drain waits for, as the end of a sentence that starts with "the drain". */
  waiting: string
  readonly begunAt: number
  requestedAt: number
  /** When Kubernetes was last seen ready on this machine. */
  readyAt: number
  isCancelled: boolean
}

export class SelfDrain {
  readonly peerCalls: readonly PeerCallHandler[] = [
    handleCall(DRAIN_CALL, async (request, _signal, from) => [await this.handleRequest(request, from)]),
    handleCall(CANCEL_DRAIN_CALL, async (_request, _signal, from) => [{ wasDraining: this.cancel(from) }]),
  ]
  readonly #options: SelfDrainOptions
  readonly #drain: GuardedCommandDrain
  #departure: Departure | null = null

  constructor(options: SelfDrainOptions) {
    this.#options = options
    const { markerPath, drainer } = options
    // A departure reuses the drain of `muster run`, which uncordons the Node once no disruption lock is held. The
    // placeholder lock ID 0 keeps the Node cordoned.
    const heldLock = (): number | null => (this.#staysCordoned() ? 0 : null)
    this.#drain = startGuardedCommandDrain({ markerPath, drainer, heldLock, pollMs: CHECK_INTERVAL_MS })
  }

  async handleRequest({ action, signed }: DrainRequest, from: NodeId): Promise<DrainReport> {
    this.#endIfExpired()
    if (action === 'keep' && this.#departure === null) return { state: 'idle' }

    const member = this.#authorise(from, signed, action)
    const departure = this.#departure ?? this.#beginDeparture(member)
    // A cancelled drain is renewed too, because its command may already be saving the machine's data.
    departure.requestedAt = performance.now()
    if (departure.isCancelled) return CANCELLED
    if (action === 'keep') return { state: 'running', waiting: departure.waiting }

    const steps = [departure.handover]
    if (action === 'drain') {
      departure.eviction ??= departure.handover.then(() => this.#evict(departure))
      steps.push(departure.eviction)
    }

    const results = await Promise.race([Promise.all(steps), sleep(ANSWER_TIMEOUT_MS, null, { ref: false })])
    if (departure.isCancelled) return CANCELLED
    if (results === null) return { state: 'running', waiting: departure.waiting.slice(0, REPORT_TEXT_MAX) }
    departure.waiting = 'has ended'
    const warnings = results.flatMap((text) => text?.slice(0, REPORT_TEXT_MAX) ?? [])
    return { state: 'ended', warnings, id: departure.id }
  }

  /** Stops the evictions. Until the lease expires, each request learns of that. */
  cancel(from: NodeId): boolean {
    this.#authorise(from, null, 'keep')
    const departure = this.#departure
    if (departure === null) return false

    departure.isCancelled = true
    departure.abortController.abort(new Error('the drain was cancelled'))
    return true
  }

  progress(): DepartureProgress[] {
    if (this.#departure === null) return []
    const { member, waiting, isCancelled } = this.#departure
    return [{ node: member.id, text: `the drain ${isCancelled ? CANCELLED.waiting : waiting}` }]
  }

  async stop(): Promise<void> {
    clearInterval(this.#departure?.timer)
    this.#departure?.abortController.abort()
    await this.#drain.stop()
  }

  /**
   * Returns this machine's plan entry, and throws unless the sender may drain it. Anyone with the token can become an
   * agent, so an agent needs an operator's signed command (rule 9 of docs/protocol.md).
   */
  #authorise(from: NodeId, signed: DrainRequest['signed'], action: DrainRequest['action']): Member {
    const { self, driver } = this.#options
    const plan = driver.plan()
    const member = plan === null ? undefined : memberOf(plan, self)
    if (plan === null || member === undefined || driver.status().self.stage === 'blocked') {
      throw new PeerCallError('MUSTER_E_REFUSED', 'it takes no part in the cluster', 'see `muster status`')
    }
    if (from === self || isServer(plan, from)) return member

    if (signed !== null) {
      const { machines, busyAnswer } = previewSignedDeparture(driver, signed, from)
      if (machines.some(({ id }) => id === self) && (busyAnswer === null || action === 'keep')) return member
    }
    throw new PeerCallError(
      'MUSTER_E_REFUSED',
      'only a server or an operator’s command may drain a machine',
      'run the command on a server',
    )
  }

  #beginDeparture(member: Member): Departure {
    const { driver, log } = this.#options
    log('info', 'departure.begun', {})
    driver.handle({ kind: 'address.drain', isDraining: true })

    const abortController = new AbortController()
    const now = performance.now()
    this.#departure = {
      id: randomUUID(),
      member,
      abortController,
      timer: setInterval(() => this.#endIfExpired(), CHECK_INTERVAL_MS).unref(),
      handover: this.#awaitHandover(member, abortController.signal),
      eviction: null,
      waiting: 'waits for another server to take the shared address',
      begunAt: now,
      requestedAt: now,
      readyAt: now,
      isCancelled: false,
    }
    return this.#departure
  }

  #endIfExpired(): void {
    const departure = this.#departure
    if (departure === null) return

    const { driver, log } = this.#options
    const now = performance.now()
    this.#enforceLimits(departure, now)

    const plan = driver.plan()
    if (plan !== null && staysDrained(plan, departure.member, now - departure.requestedAt)) return
    this.#departure = null
    clearInterval(departure.timer)
    departure.abortController.abort(new Error('the drain was cancelled'))
    driver.handle({ kind: 'address.drain', isDraining: false })
    log('info', 'departure.ended', {})
  }

  #enforceLimits(departure: Departure, now: number): void {
    const { drainTimeoutMs, kubernetes } = this.#options
    const { abortController, waiting, begunAt } = departure
    if (kubernetes().ready) departure.readyAt = now
    if (now - departure.readyAt >= UNREADY_TIMEOUT_MS) {
      abortController.abort(new Error('Kubernetes is not ready on it'))
    }

    // The drain's own limits apply to each pod. This one bounds the whole drain, because the command waits for it.
    const limitMs =
      Math.max(APPS_OVERDUE_AFTER_MS, drainTimeoutMs) + Math.max(drainTimeoutMs, UNREADY_TIMEOUT_MS)
    if (now - begunAt >= limitMs) {
      abortController.abort(
        new Error(`after ${Math.round(limitMs / 60_000)} min, the drain still ${waiting}`),
      )
    }
  }

  /**
   * Whether the Node must stay cordoned: during a departure, during maintenance such as a rollout, which uses the same
   * cordon, and until Kubernetes is ready for the uncordon.
   */
  #staysCordoned(): boolean {
    if (this.#departure !== null) return true
    const status = this.#options.driver.status()
    const { stage, name } = status.self
    return (stage !== 'ready' && stage !== 'blocked') || machinesInMaintenance(status).includes(name)
  }

  async #awaitHandover({ name }: Member, signal: AbortSignal): Promise<string | null> {
    const { driver } = this.#options
    const holder = (): string | null => driver.status().cluster.address?.holder ?? null
    if (holder() !== name || driver.plan()?.voters.length === 1) return null

    const deadline = performance.now() + HANDOVER_TIMEOUT_MS
    while (!signal.aborted && performance.now() < deadline) {
      if (holder() !== name && holder() !== null) return null
      await sleep(HANDOVER_POLL_INTERVAL_MS)
    }
    return 'found no other server that takes the shared address'
  }

  async #evict(departure: Departure): Promise<string | null> {
    const { driver, kubernetes, log } = this.#options
    if (driver.plan()?.settings.k3s == null) return null
    if (!kubernetes().running) return 'was not drained: Kubernetes does not run on it'

    const { signal } = departure.abortController
    departure.waiting = 'waits for the Kubernetes API'
    try {
      await this.#drain.drain(signal, (waiting) => {
        departure.waiting = waiting
      })
      return null
    } catch (error) {
      const message = errorText(signal.aborted ? signal.reason : error)
      log('warn', 'departure.not-drained', { message })
      return `was not fully drained: ${message}`
    }
  }
}
