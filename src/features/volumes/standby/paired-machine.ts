/**
 * Runs a machine's part in its pairings, as a primary or as a standby. The machine learns of pairings only by asking a
 * server, one request at a time, so a delayed message cannot bring back a pairing that has ended.
 */

import { joinNames } from '../../../core/base/join-names.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { isEmptySpan } from '../../../core/base/write-span.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import { withDeadline } from '../backup-server/deadlines.ts'
import type { CallHandlers, StandbyCallName } from '../calls.ts'
import { type Pairing, pathsOf, type Renewal, type Tenure } from '../core/pairing.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import type { VolumeMachine } from '../machine/volume-machine.ts'
import type { EndedPairing, SyncAnswer, SyncRequest } from './calls.ts'
import type { StandbyCopies } from './copies.ts'
import { CopyCleaner, type CopyCleanerOptions } from './copy-cleaner.ts'
import type { CopyStore } from './copy-store.ts'
import type { Fence } from './fence.ts'
import type { Grants } from './grants.ts'
import { PathQueues } from './path-queues.ts'
import { Primary, type PrimaryOptions } from './primary.ts'
import type { StoredList } from './stored-list.ts'

const SYNC_INTERVAL_MS = 60_000
const RETRY_DELAY_MS = 2_000
/** How long a machine that is shutting down waits for its pods to end and for their last writes to be sent. */
const LAST_WRITES_TIMEOUT_MS = 15_000
/** How long a daemon that is stopping waits for the servers to end its pairings. */
const END_TIMEOUT_MS = 5_000
const POLL_INTERVAL_MS = 100
/** A machine without pairings only syncs when a server tells it to. */
const NO_SYNC_MS = 2 ** 30

export interface PairedMachineOptions
  extends Omit<PrimaryOptions, 'fence' | 'copies' | 'wakeSync'>,
    Pick<CopyCleanerOptions, 'findSuccessors'> {
  readonly self: string
  readonly tenures: StoredList<Tenure>
  readonly grants: Grants
  readonly fence: Pick<Fence, 'permit' | 'release' | 'evict' | 'list'>
  readonly copies: Pick<StandbyCopies, 'send' | 'sendFinal' | 'keepAsSeed'> & {
    readonly store: Pick<
      CopyStore,
      'stage' | 'keepAsSeed' | 'confirmAncestry' | 'list' | 'setAside' | 'discard'
    >
  }
  readonly machine: Pick<VolumeMachine, 'withdraw' | 'whileUnused'>
  /** Asks the servers in turn, and throws if none can answer. */
  sync(request: SyncRequest): Promise<SyncAnswer>
}

/** This machine's work on a pairing that the servers have ended. */
interface Ending {
  hasOutdatedDirectory: boolean
  isRunning: boolean
  /** Why the last attempt failed. */
  error: string | null
}

export class PairedMachine {
  readonly #options: PairedMachineOptions
  readonly #primaries = new Map<string, Primary>()
  readonly #endings = new Map<string, Ending>()
  readonly #writes = new SerialQueue()
  /** A disk that hangs then blocks only one of Node's I/O threads, however often the servers ask. */
  readonly #confirmations = new PathQueues()
  readonly #loop: ControllerLoop
  readonly #cleaner: CopyCleaner
  #isSyncRequested = false
  #isStopping = false

  constructor(options: PairedMachineOptions) {
    this.#options = options
    for (const tenure of options.tenures.initial) this.#startPrimary(tenure)

    this.#cleaner = new CopyCleaner({ ...options, store: options.copies.store })
    this.#loop = new ControllerLoop({
      clock: options.clock,
      reconcile: () => this.#sync(),
      onError: (error) => {
        options.log('debug', 'volume.not-synced', { message: toErrorReason(error).message })
        this.#isSyncRequested = true
        return RETRY_DELAY_MS
      },
    })
  }

  readonly handlers: Pick<CallHandlers, StandbyCallName> = {
    sync: async () => {
      this.#requestSync()
      return null
    },
    primaryReports: async () => [...this.#primaries.values()].map((primary) => primary.report()),
    takeOver: ({ pairing }) => this.#options.grants.takeOver(pairing),
    lostWrites: async ({ pairing }) => this.#options.grants.lostWrites(pairing),
    revokeLease: ({ pairing, isDryRun }) => this.#options.grants.revoke(pairing, isDryRun),
    requireUnused: async ({ path }) => {
      await this.#options.machine.whileUnused(path, async () => undefined)
      return null
    },
    flush: async ({ pairing, path, isWholeSet }, signal) => {
      const primary = this.#primaries.get(pairing)
      if (primary === undefined) throw new VolumeError('the pairing has ended', 'see `muster volume list`')
      await primary.flush(isWholeSet ? pathsOf(primary.pairing) : [path], signal)
      return null
    },
    stage: async ({ pairing, path, order }, signal) => {
      await this.#options.copies.store.stage(pairing, path, order, signal)
      return null
    },
    keepAsSeed: async ({ path, isCreatedOnMount }) => {
      await this.#options.copies.keepAsSeed(path, isCreatedOnMount)
      this.#cleaner.wake()
      return null
    },
    ancestry: ({ path, isDeleted }, signal) =>
      this.#confirmations.run([path], async () => {
        signal.throwIfAborted()
        return await this.#options.copies.store.confirmAncestry(path, isDeleted)
      }),
    standbyCopies: () => this.#options.copies.store.list(),
  }

  get isPrimary(): boolean {
    return this.#primaries.size > 0
  }

  /** Answers a primary's renewal. */
  renew(renewal: Renewal, from: string): Promise<boolean> {
    const { grants } = this.#options
    if (!grants.pairings().some(({ id }) => id === renewal.id)) this.#requestSync()
    return grants.renew(renewal, from)
  }

  /** Lets a claim's pods run without a lease. Returns false if this machine is not the claim's primary. */
  async force(claim: string): Promise<boolean> {
    const primary = [...this.#primaries.values()].find(({ pairing }) =>
      pairing.volumes.some((volume) => volume.claim === claim),
    )
    if (primary === undefined) return false
    if (this.#endings.get(primary.pairing.id)?.hasOutdatedDirectory) {
      throw new VolumeError(
        `${claim} has moved to another machine, so its directory here is outdated`,
        'see `muster volume list`',
      )
    }

    primary.force()
    await this.#saveTenures()
    await this.#options.fence.release(primary.pairing.id)
    return true
  }

  problems(): HostProblem[] {
    return [...this.#primaries.values()].flatMap(({ pairing, isFenced }) => {
      const ending = this.#endings.get(pairing.id)
      if (!isFenced && !ending?.error) return []
      return pairing.volumes.map(({ claim }) => fenceProblem(claim, pairing.standby.name, ending))
    })
  }

  /**
   * Keeps a clean stop of the daemon from costing writes. On a running system, the pairings end, and the pods keep running.
   * On a system that is shutting down, the standby gets the last writes instead, if that is possible in time.
   */
  async prepareStop(isShuttingDown: () => Promise<boolean>): Promise<void> {
    const { log, grants } = this.#options
    this.#isStopping = true
    if (this.#knownPairings().length === 0) return

    const primaries = [...this.#primaries.values()]
    for (const primary of primaries) primary.beginStop()

    const isShutdown = await isShuttingDown()
    const steps = primaries.map((primary) => this.#stopPrimary(primary, isShutdown))
    for (const result of await Promise.allSettled(
      isShutdown ? [grants.prepareShutdown(), ...steps] : steps,
    )) {
      if (result.status === 'rejected')
        log('warn', 'volume.standby-failed', { message: toErrorReason(result.reason).message })
    }
  }

  /** Leaves any fences as they are, so that their pods outlast a restart of the daemon, but not its loss. */
  stop(): void {
    this.#cleaner.stop()
    void this.#loop.stop()
    for (const primary of this.#primaries.values()) void primary.stop()
  }

  async #stopPrimary(primary: Primary, isShutdown: boolean): Promise<void> {
    const { clock } = this.#options
    const { id, volumes } = primary.pairing
    if (isShutdown) {
      const isFlushed = await withDeadline(
        this.#options,
        LAST_WRITES_TIMEOUT_MS,
        new AbortController().signal,
        (signal) => primary.sendLastWrites(signal),
      ).then(
        () => true,
        () => false,
      )
      if (isFlushed) return
    }

    primary.requestEnd()
    const deadline = clock.monotonic() + END_TIMEOUT_MS
    while (this.#primaries.has(id)) {
      if (clock.monotonic() >= deadline) {
        const claims = joinNames(volumes.map(({ claim }) => claim))
        throw new Error(
          `no server has ended the pairing of ${claims}, so its pods stop unless muster starts again soon`,
        )
      }
      await clock.sleep(POLL_INTERVAL_MS)
    }
  }

  #requestSync(): void {
    this.#isSyncRequested = true
    this.#loop.wake()
  }

  async #sync(): Promise<number> {
    const { self, grants, fence, sync } = this.#options
    const primaries = [...this.#primaries.values()]
    const known = this.#knownPairings()
    const hasState = known.length + fence.list().length > 0
    if (!hasState && !this.#isSyncRequested) return NO_SYNC_MS
    this.#isSyncRequested = false

    const ending = primaries.filter(({ wantsToEnd }) => wantsToEnd).map(({ pairing }) => pairing.id)
    const { pairings, ended } = await sync({ known, ending })

    // The list is read again, because this machine may have finished ending a pairing during the request.
    for (const pairing of this.#knownPairings()) {
      const end = ended.find(({ id }) => id === pairing.id)
      if (end !== undefined) void this.#tryToEnd(pairing, end)
    }

    // A new pairing waits until this machine has ended the former pairing of the same directories.
    const openPaths = known.flatMap(pathsOf)
    for (const pairing of pairings) {
      if (pathsOf(pairing).some((path) => openPaths.includes(path))) continue
      if (pairing.standby.id === self) await grants.add(pairing)
      else if (!this.#isStopping) await this.#addPrimary(pairing)
    }

    // A fence has no pairing only if the file with the pairings was lost.
    for (const id of fence.list().filter((id) => !this.#primaries.has(id))) await fence.release(id)

    this.#cleaner.wake()

    const isUndecided = known.some(({ id }) => !pairings.some((stored) => stored.id === id))
    return isUndecided ? RETRY_DELAY_MS : SYNC_INTERVAL_MS
  }

  async #addPrimary(pairing: Pairing): Promise<void> {
    // The pairing is stored before a renewal can set its fence, so that the fence is never forgotten.
    await this.#writes.run(async () => {
      const tenure = { pairing, isForced: false }
      await this.#options.tenures.write([...this.#tenures(), tenure])
      this.#startPrimary(tenure)
    })
  }

  /** Runs in the background, so that a disk that fails or hangs does not keep the other pairings' pods fenced. */
  async #tryToEnd(pairing: Pairing, end: EndedPairing): Promise<void> {
    const { self, log, grants } = this.#options
    const ending = this.#endings.get(pairing.id) ?? {
      hasOutdatedDirectory: false,
      isRunning: false,
      error: null,
    }
    ending.hasOutdatedDirectory ||= end.outdated.length > 0
    if (ending.isRunning) return
    ending.isRunning = true
    this.#endings.set(pairing.id, ending)

    try {
      if (pairing.primary.id === self) await this.#endAsPrimary(pairing, end)
      else await grants.remove(pairing.id)
      this.#endings.delete(pairing.id)
      this.#requestSync()
    } catch (error) {
      const { message } = toErrorReason(error)
      if (message !== ending.error) log('warn', 'volume.standby-failed', { message })
      ending.error = message
      ending.isRunning = false
    }
  }

  async #endAsPrimary({ id }: Pairing, { outdated }: EndedPairing): Promise<void> {
    const { fence, machine, copies, log } = this.#options
    const primary = this.#primaries.get(id)
    await primary?.stop()

    for (const obsolete of outdated) {
      await fence.evict(id, [obsolete.path], async (path, location) => {
        // After a clean shutdown, the failover has lost no write, unless `muster volume run` has let the pods run since.
        const lostWrites = obsolete.origin?.lostWrites
        const isHandedOver = lostWrites !== undefined && isEmptySpan(lostWrites)
        if (isHandedOver && primary?.tenure.isForced === false) await copies.store.keepAsSeed(path, location)

        const aside = await machine.withdraw(obsolete)
        if (aside !== null) log('info', 'volume.moved-aside', { aside })
      })
    }
    await fence.release(id)

    this.#primaries.delete(id)
    await this.#saveTenures()
  }

  #startPrimary(tenure: Tenure): void {
    const primary = new Primary(tenure, { ...this.#options, wakeSync: () => this.#requestSync() })
    this.#primaries.set(tenure.pairing.id, primary)
  }

  #knownPairings(): Pairing[] {
    return [...this.#tenures().map(({ pairing }) => pairing), ...this.#options.grants.pairings()]
  }

  #tenures(): Tenure[] {
    return [...this.#primaries.values()].map(({ tenure }) => tenure)
  }

  #saveTenures(): Promise<void> {
    return this.#writes.run(() => this.#options.tenures.write(this.#tenures()))
  }
}

function fenceProblem(claim: string, standby: string, ending: Ending | undefined): HostProblem {
  const code = `volume.fenced.${claim}` as const
  if (ending === undefined) {
    return {
      code,
      message: `the pods of ${claim} are stopped, because neither its standby ${standby} nor a quorum of servers confirms that this machine may write`,
      hint: `reconnect the machines, and the pods restart. If you are sure that the app runs nowhere else, run \`muster volume run ${claim}\` on this machine`,
    }
  }

  const step = ending.hasOutdatedDirectory ? 'set aside the outdated directory' : 'removed the fence'
  return {
    code,
    message: `muster has not yet ${step} of ${claim}${ending.error === null ? '' : `: ${ending.error}`}`,
    hint: 'if this lasts, check that the volume’s disk works and is writable',
  }
}
