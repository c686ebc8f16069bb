/** The leader's part in volume failover. It carries out what core/pairing-actions.ts decides. */

import { randomUUID } from 'node:crypto'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { Clock } from '../../../host/base/clock.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import type { WriteLog } from '../../../host/base/log/log.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import type { BackupServer } from '../backup-server/backup-server.ts'
import { submitStandbyMove } from '../backup-server/submit-request.ts'
import { mayHaveMixedCopies, type Pairing, TAKEOVER_AFTER_START_MS } from '../core/pairing.ts'
import {
  isLost,
  type LeaderFacts,
  leavingClaims,
  nextPairingActions,
  type PairingAction,
} from '../core/pairing-actions.ts'
import type { Machine } from '../core/record.ts'
import { standbyProblems } from '../core/standby-status.ts'
import { toErrorReason } from '../errors.ts'
import { writePairings } from '../kubernetes/pairings.ts'
import type { SyncAnswer } from './calls.ts'
import { callBriefly, observePairings } from './observe.ts'

/** How often the leader checks which machines it can reach. That needs no request. */
const TICK_MS = 1_000
const IDLE_PASS_INTERVAL_MS = 20_000
/** The time between passes while a failover or a move is under way. */
const BUSY_PASS_INTERVAL_MS = 1_000
/** How long passes stay frequent after a drain has asked, so that volumes follow their evicted pods at once. */
const DRAIN_WATCH_MS = 30_000
/** The delay before a move that has failed is submitted again. */
const MOVE_RETRY_DELAY_MS = 10_000

export interface CoordinatorOptions {
  readonly clock: Clock
  readonly log: WriteLog
  withServer<T>(use: (server: BackupServer) => Promise<T>): Promise<T>
  machines(): readonly Machine[]
  /** Whether this machine is the leader, and no shutdown suspends failovers. */
  isInCharge(): boolean
  failoverAfterMs(): number
  /** The ID of the machine that holds the disruption lock. */
  lockHolder(): string | null
  /** Whether this server last saw a claim with the failover annotation. */
  hasAnnotatedClaims(): boolean
  /** Adds the failovers that have taken effect to the history. It must see a pairing before that pairing ends. */
  recordFailovers(facts: Pick<LeaderFacts, 'pairings' | 'volumes'>): Promise<void>
}

export class Coordinator {
  problems: readonly HostProblem[] = []
  readonly #options: CoordinatorOptions
  readonly #loop: ControllerLoop
  readonly #passes = new SerialQueue()
  /** When this machine, as the leader, first missed each unreachable machine. */
  #missedSince = new Map<string, number>()
  #lost: ReadonlySet<string> = new Set()
  /** Why the failover of a pairing has not succeeded, and since when. */
  readonly #refusals = new Map<string, { readonly reason: string; readonly outdatedSince?: number }>()
  readonly #submittedAt = new Map<string, number>()
  #mayHavePairings = false
  #passDueAt = 0
  #drainAskedAt = Number.NEGATIVE_INFINITY

  constructor(options: CoordinatorOptions) {
    this.#options = options
    this.#loop = new ControllerLoop({
      clock: options.clock,
      reconcile: () => this.#tick(),
      onError: (error) => {
        options.log('debug', 'volume.not-looked', { message: toErrorReason(error).message })
        return TICK_MS
      },
    })
  }

  /** Starts a pass now, because a pairing or a volume has changed. */
  wake(): void {
    this.#passDueAt = 0
    this.#loop.wake()
  }

  /** A pairing can outlive its annotation, and must still be ended then. */
  noteSync({ pairings, ended }: SyncAnswer): void {
    this.#mayHavePairings ||= pairings.length > 0
    // The pass waits for the next tick, because it may make the machine sync again, which would cause a busy loop.
    if (ended.length > 0) this.#passDueAt = 0
  }

  /** Moves a draining machine's volumes that no pod uses, and returns the claims that the drain must wait for. */
  async handOver(machine: string): Promise<string[]> {
    this.#drainAskedAt = this.#options.clock.monotonic()
    const facts = await this.#runPass(machine)
    this.#loop.wake()
    return leavingClaims(machine, facts)
  }

  stop(): void {
    void this.#loop.stop()
  }

  async #tick(): Promise<number> {
    const { clock, isInCharge, hasAnnotatedClaims } = this.#options
    const hasWork = this.#mayHavePairings || hasAnnotatedClaims()
    if (!hasWork || !isInCharge()) {
      this.problems = []
      this.#missedSince.clear()
      this.#passDueAt = 0
      return hasWork ? TICK_MS : IDLE_PASS_INTERVAL_MS
    }

    const hasNewLoss = this.#updateLostMachines()
    if (hasNewLoss || clock.monotonic() >= this.#passDueAt) await this.#runPass(null)
    return TICK_MS
  }

  /** Returns whether a machine was lost or has returned. */
  #updateLostMachines(): boolean {
    const { clock, machines, failoverAfterMs, lockHolder } = this.#options
    const now = clock.monotonic()
    const missed = machines().filter(({ alive }) => !alive)
    this.#missedSince = new Map(missed.map(({ id }) => [id, this.#missedSince.get(id) ?? now]))

    const previous = this.#lost
    const lost = [...this.#missedSince].filter(([id, since]) =>
      isLost(now - since, failoverAfterMs(), lockHolder() === id),
    )
    this.#lost = new Set(lost.map(([id]) => id))
    return this.#lost.symmetricDifference(previous).size > 0
  }

  #runPass(draining: string | null): Promise<LeaderFacts> {
    return this.#passes.run(() => this.#options.withServer((server) => this.#pass(server, draining)))
  }

  async #pass(server: BackupServer, draining: string | null): Promise<LeaderFacts> {
    const { clock, failoverAfterMs } = this.#options
    this.#passDueAt = clock.monotonic() + BUSY_PASS_INTERVAL_MS
    const { version, ...observed } = await observePairings(server, failoverAfterMs())
    const facts = { ...observed, draining, ...this.#lostAndAbandoned(observed.pairings) }
    await this.#options.recordFailovers(facts)
    const actions = await this.#withoutRefusedFailovers(server, nextPairingActions(facts))

    const pairings = actions.reduce(apply, facts.pairings)
    if (pairings !== facts.pairings) await writePairings(server.api, version, pairings)
    this.#mayHavePairings = pairings.length > 0

    for (const action of actions) await this.#carryOut(server, action)
    await notifyMachines(server, facts, pairings)

    const refusals = new Map([...this.#refusals].map(([id, { reason }]) => [id, reason]))
    this.problems = standbyProblems({ ...facts, pairings }, facts.lost, refusals)

    const isWaiting = ({ id, primary, move }: Pairing): boolean =>
      (move !== null || facts.lost.has(primary.id)) && !refusals.has(id)
    const isDraining = clock.monotonic() - this.#drainAskedAt < DRAIN_WATCH_MS
    const isBusy = isDraining || pairings !== facts.pairings || pairings.some(isWaiting)
    if (!isBusy && this.#passDueAt > 0) this.#passDueAt = clock.monotonic() + IDLE_PASS_INTERVAL_MS
    return facts
  }

  #lostAndAbandoned(pairings: readonly Pairing[]): Pick<LeaderFacts, 'lost' | 'abandoned'> {
    const now = this.#options.clock.monotonic()
    this.#updateLostMachines()
    // A primary that has been removed from the cluster is lost too.
    const members = this.#options.machines().map(({ id }) => id)
    const removed = pairings.map(({ primary }) => primary.id).filter((id) => !members.includes(id))
    const lost = new Set([...this.#lost, ...removed])

    const abandoned = new Set<string>()
    for (const [id, { outdatedSince = now }] of this.#refusals) {
      if (!pairings.some((pairing) => pairing.id === id && lost.has(pairing.primary.id)))
        this.#refusals.delete(id)
      else if (now - outdatedSince >= TAKEOVER_AFTER_START_MS) abandoned.add(id)
    }
    for (const id of this.#submittedAt.keys()) {
      if (!pairings.some((pairing) => pairing.id === id)) this.#submittedAt.delete(id)
    }
    return { lost, abandoned }
  }

  /** A failover begins only once the standby has promised to grant no more leases. */
  async #withoutRefusedFailovers(server: BackupServer, actions: PairingAction[]): Promise<PairingAction[]> {
    const judge = async (action: PairingAction): Promise<PairingAction[]> => {
      if (action.kind !== 'failover' || action.pairing.move === 'failover') return [action]
      if (!(await this.#takeOver(server, action.pairing))) return []

      const { id, standby } = action.pairing
      const lostWrites = await callBriefly(server, standby.name, (to, signal) =>
        server.call(to, 'lostWrites', { pairing: id }, signal),
      ).catch(() => null)
      return [{ ...action, lostWrites: lostWrites ?? undefined }]
    }
    return (await Promise.all(actions.map(judge))).flat()
  }

  async #takeOver(server: BackupServer, pairing: Pairing): Promise<boolean> {
    const { id, standby } = pairing

    const takeover = mayHaveMixedCopies(pairing)
      ? 'outdated'
      : await callBriefly(server, standby.name, (to, signal) =>
          server.call(to, 'takeOver', { pairing: id }, signal),
        ).catch(() => null)
    if (takeover === 'outdated' && !this.#refusals.has(id)) {
      const reason = `the copy on ${standby.name} is outdated or incomplete`
      this.#refusals.set(id, { reason, outdatedSince: server.clock.monotonic() })
    }
    if (takeover === 'taken' || takeover === 'leased') this.#refusals.delete(id)
    return takeover === 'taken'
  }

  async #carryOut(server: BackupServer, action: PairingAction): Promise<void> {
    const { log, clock } = this.#options
    if (action.kind === 'pair') {
      const claims = action.pairing.volumes.map(({ claim }) => claim).join(' ')
      return log('info', 'volume.paired', { claims, standby: action.pairing.standby.name })
    }

    const { id, standby } = action.pairing
    if (action.kind === 'end') return log('info', 'volume.unpaired', { id, reason: action.reason })

    const submittedAt = this.#submittedAt.get(id)
    const failure = action.volumes.find(({ record }) => record?.outcome?.ok === false)?.record?.outcome
    if (submittedAt !== undefined && failure) this.#refusals.set(id, { reason: failure.message })
    if (submittedAt !== undefined && clock.monotonic() - submittedAt < MOVE_RETRY_DELAY_MS) return
    this.#submittedAt.set(id, clock.monotonic())

    for (const { claim } of action.volumes) log('warn', `volume.${action.kind}`, { claim, to: standby.name })
    await submitStandbyMove(server, action.volumes, standby.name, id).catch((error: unknown) =>
      log('warn', 'volume.failed', { message: toErrorReason(error).message }),
    )
  }
}

/** Returns the pairings after an action, or the same array if the action changes none. */
function apply(pairings: readonly Pairing[], action: PairingAction): readonly Pairing[] {
  if (action.kind === 'pair') return [...pairings, { ...action.pairing, id: randomUUID() }]

  const { kind, pairing: target } = action
  if (kind === 'end') return pairings.filter((pairing) => pairing !== target)
  if (target.move === kind) return pairings
  return pairings.map((pairing) =>
    pairing === target ? { ...pairing, move: kind, lostWrites: action.lostWrites } : pairing,
  )
}

/** Tells the machines of each pairing that has ended, or that its primary does not know, to ask about their pairings. */
async function notifyMachines(
  server: BackupServer,
  { pairings: before, reports }: LeaderFacts,
  after: readonly Pairing[],
): Promise<void> {
  const changed = [
    ...before.filter(({ id }) => !after.some((pairing) => pairing.id === id)),
    ...after.filter(({ id, move }) => move === null && !reports.has(id)),
  ]
  const names = new Set(changed.flatMap(({ primary, standby }) => [standby.name, primary.name]))
  await Promise.allSettled(
    [...names].map((name) =>
      callBriefly(server, name, (to, signal) => server.call(to, 'sync', null, signal)),
    ),
  )
}
