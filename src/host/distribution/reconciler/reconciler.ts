/**
 * Keeps this machine's etcd, k3s or k0s running: compares the desired state with the disk, process and cluster,
 * takes the next step, and reports the result. After a crash, the daemon resumes at the same step:
 *
 *     data is ours → program downloaded → ports free → files written → running → learner → voter → ready
 *
 * It never creates a datastore over foreign data, never writes a bootstrap flag into a file that survives a reboot,
 * never starts anything before the desired state is known, and never deletes data (rules 4 and 8 of docs/protocol.md).
 * It restarts a program only for a new role or new settings, or if the program is already unusable, because the quorum
 * may depend on it (rule 6 of docs/protocol.md).
 */
import { isDeepStrictEqual } from 'node:util'
import { isKubernetes } from '../../../core/base/settings.ts'
import type { LogFields } from '../../../core/events.ts'
import { DATA_DAMAGED } from '../../../core/plan/datastore-alarms.ts'
import type { DistributionFacts, DistributionOrder } from '../../../core/plan/orders.ts'
import type { OnBug } from '../../../core/status/guard.ts'
import type { LogLevel, WriteLog } from '../../base/log/log.ts'
import { nothingToSave } from '../datastore-problems.ts'
import { isLogBlank } from '../etcd/blank-log.ts'
import type { ProgramOffer, ProgramRequest } from '../kubernetes/program/from-servers.ts'
import {
  EMPTY_VERSION_REPORT,
  type VersionQuery,
  type VersionReport,
} from '../kubernetes/program/version-query.ts'
import { sameDatastore } from '../marker.ts'
import type { NodeDrainer } from '../node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import {
  bootstrapBackoffMs,
  POLL_BLOCKED_MS,
  POLL_EVICT_MS,
  POLL_HEALTHY_MS,
  POLL_IDLE_MS,
} from '../timing.ts'
import type { DatastoreBackend, MemberOrder, ReconcilerHandle } from './backend.ts'
import { ensureOwnData } from './data-ownership.ts'
import { type ClusterObservation, NOTHING_OBSERVED } from './observation.ts'
import { ReconcileLoop } from './reconcile-loop.ts'
import { factsFromDisk, factsOf, ReportedFacts } from './reported-facts.ts'

export interface ReconcilerOptions {
  /** The directory in which muster keeps its own state about etcd, k3s or k0s. */
  readonly directory: string
  readonly pollFastMs: number
  onFacts(facts: DistributionFacts): void
  readonly log: WriteLog
  count(counter: string): void
  readonly onBug?: OnBug | undefined
}

export class DatastoreReconciler<Order extends MemberOrder, Desired> implements Distribution {
  readonly #options: ReconcilerOptions
  readonly #backend: DatastoreBackend<Order, Desired>
  readonly #reported: ReportedFacts
  readonly #loop: ReconcileLoop
  #observed: ClusterObservation = NOTHING_OBSERVED
  #hasStarted = false
  /** How many times this daemon has retried a failed bootstrap, and the earliest time for the next attempt. */
  #bootstrapRetries = { times: 0, notBefore: 0 }

  constructor(
    options: ReconcilerOptions,
    backend: (reconciler: ReconcilerHandle) => DatastoreBackend<Order, Desired>,
  ) {
    this.#options = options
    this.#loop = new ReconcileLoop({
      directory: options.directory,
      pollFastMs: options.pollFastMs,
      begin: () => this.#backend.service.adopt(),
      reconcile: (order) => this.#pass(order),
      report: (order) => this.#report(order),
    })
    this.#backend = backend({
      loop: this.#loop,
      owner: {
        onExit: () => this.#loop.wake(),
        note: (level, event, fields) => this.#note(event, fields, level),
      },
      facts: () => this.facts(),
      note: (event, fields) => this.#note(event, fields),
      end: (why) => this.#end(why),
    })
    this.#reported = new ReportedFacts(factsFromDisk(this.#backend), () => this.#backend.aside())
  }

  get drainer(): NodeDrainer {
    return this.#backend.drainer
  }

  apply(order: DistributionOrder): void {
    const before = this.#loop.order
    if (!this.#loop.apply(order)) return
    // If this node's own desired state has changed, reset the restart backoff to try the new settings at once.
    if (!isDeepStrictEqual(ownPart(order), before && ownPart(before))) this.#backend.service.forgetFailures()
  }

  facts(): DistributionFacts {
    return this.#reported.current
  }

  async kubeconfig(address: string): Promise<string> {
    return this.#backend.kubeconfig(this.#ownOrder(), address)
  }

  async save(directory: string): Promise<DatastoreSnapshot> {
    const order = this.#ownOrder()
    if (order === null || !this.facts().healthy) throw nothingToSave()
    return this.#backend.save(order, directory)
  }

  async offerProgram(request: ProgramRequest): Promise<ProgramOffer | null> {
    return (await this.#backend.offerProgram?.(this.#ownOrder(), request)) ?? null
  }

  async versionReport(request: VersionQuery): Promise<VersionReport> {
    return (await this.#backend.versionReport?.(request)) ?? EMPTY_VERSION_REPORT
  }

  checkBackup(backup: OpenedBackup): Promise<void> {
    return this.#backend.checkBackup(backup)
  }

  async stop(keep = false): Promise<void> {
    const ended = this.#loop.stop()
    this.#backend.stop()
    this.#backend.close()
    await ended
    if (keep) this.#backend.close()
    else await this.#end('the daemon stops')
  }

  async #pass(order: DistributionOrder | null): Promise<number> {
    this.#observed = NOTHING_OBSERVED
    if (await this.#backend.service.checkExit(performance.now())) this.#backend.onExit()
    // There is no desired state yet. Leftover etcd data on disk prevents this machine from forming a cluster, so poll
    // more often in that case, to notice quickly when an operator removes the data.
    if (order === null) return this.#backend.readData().isPresent ? POLL_BLOCKED_MS : POLL_IDLE_MS
    const own = this.#isOwn(order) ? order : null
    const isPrepared = own === null || this.#backend.prepare(own)
    if (own !== null && own.action !== 'stop') return this.#carryOut(own, isPrepared)
    await this.#end('it should not run here')
    return isPrepared ? POLL_IDLE_MS : POLL_BLOCKED_MS
  }

  async #carryOut(order: Order, isPrepared: boolean): Promise<number> {
    const { service } = this.#backend
    if (order.action === 'reset' && !sameDatastore(this.#backend.readData().marker, order)) {
      if (!isPrepared) return POLL_BLOCKED_MS
      await this.#backend.reset(order)
      return 0
    }
    await this.#settleData(order)
    const desired = await this.#backend.desired(order)
    if (service.isRunning) {
      const why = await this.#backend.whyRestart(order, desired)
      if (why === null) return this.#observe(order, desired)
      this.#loop.throwIfSuperseded(order)
      await this.#end(why)
    }
    const waitMs = service.restartAt - performance.now()
    this.#loop.addProblem(service.failure)
    if (waitMs > 0) return waitMs
    if (!isPrepared) return POLL_BLOCKED_MS
    // Check once more for a running etcd, k3s or k0s, to avoid starting a duplicate. If the previous daemon crashed
    // just after forking the process, the process may not have been recognisable at the earlier check.
    if (await service.adopt()) return this.#loop.pollMs()
    const launch = await this.#backend.start(order, desired)
    if (launch !== null) {
      this.#hasStarted = true
      await service.start(launch)
      this.#loop.noteChange()
    }
    return this.#loop.pollMs()
  }

  #settleData(order: Order): Promise<void> {
    const backend = this.#backend
    const { service } = backend
    const isBootstrapBroken = this.#isBootstrapBroken(order)
    const data = {
      ...backend.data,
      read: () => {
        const found = backend.readData()
        return { ...found, hasLog: found.hasLog || backend.isExternal?.(order) === true }
      },
      wasRemoved: () =>
        service.wasRemoved ||
        backend.wasRemoved?.() === true ||
        // An etcd with corrupt data cannot start, so it never learns that it was removed from the cluster. Assume that
        // it was removed if the plan tells it to join again. The other members still have the data.
        (order.action === 'join' && service.failure?.code === DATA_DAMAGED),
      end: (why: string) => this.#end(why),
      undoRestore: async () => (await backend.undoRestore?.(order)) === true,
      setAside: async (epoch: number) => {
        await this.#end('its data is moved aside')
        this.#loop.throwIfSuperseded(order)
        const path = await backend.setAside(epoch)
        service.forgetFailures()
        if (isBootstrapBroken) {
          const { times } = this.#bootstrapRetries
          this.#bootstrapRetries = {
            times: times + 1,
            notBefore: performance.now() + bootstrapBackoffMs(times),
          }
        }
        this.#note('datastore.moved-aside', { path })
      },
      explainForeign: () => backend.explainForeign?.() ?? null,
      throwIfSuperseded: () => this.#loop.throwIfSuperseded(order),
    }
    return ensureOwnData(data, order, isMember(order), isBootstrapBroken)
  }

  #isBootstrapBroken(order: Order): boolean {
    const backend = this.#backend
    if (backend.isBootstrapBroken?.(order) === true) {
      return performance.now() >= this.#bootstrapRetries.notBefore
    }
    // Discard the data of an interrupted bootstrap or join only before this daemon first starts the datastore, and
    // never while it runs. Discarded data is kept on disk, so discarding it after every crash would fill the disk.
    if (this.#hasStarted || backend.service.isRunning) return false
    if (backend.isUnfinished?.(order) === true) return true
    return (order.action === 'initialise' || order.action === 'join') && isLogBlank(backend.data.etcd)
  }

  async #observe(order: Order, desired: Desired): Promise<number> {
    const backend = this.#backend
    const observed = await backend.observe(order)
    this.#observed = observed
    const { clusterId, memberState } = observed
    if (clusterId !== null && order.clusterId !== null && clusterId !== order.clusterId) {
      throw backend.wrongCluster(order, clusterId, order.clusterId)
    }
    if (order.action === 'join' && memberState === 'learner') {
      this.#loop.throwIfSuperseded(order)
      if (await backend.promote(order, desired, observed)) {
        this.#note('datastore.promoted', { member: order.self.name })
        return 0
      }
    }
    const why = await backend.whyEnd(order, desired, observed)
    if (why !== null) {
      this.#loop.throwIfSuperseded(order)
      await this.#end(why)
      return 0
    }
    if (order.action !== 'run' || !backend.isJoined(order, observed)) return this.#loop.pollMs()
    const isBusy = await backend.maintain(order, desired, observed)
    if (!backend.isReady(order, observed)) return this.#loop.pollMs()
    return isBusy ? POLL_EVICT_MS : POLL_HEALTHY_MS
  }

  async #end(why: string): Promise<void> {
    await this.#backend.service.end(why)
    this.#backend.close()
  }

  #isOwn(order: DistributionOrder): order is Order {
    return order.kind === this.#backend.kind
  }

  #ownOrder(): Order | null {
    const { order } = this.#loop
    return order !== null && this.#isOwn(order) ? order : null
  }

  #report(order: DistributionOrder | null): void {
    const before = this.facts()
    const own = order !== null && this.#isOwn(order) ? order : null
    const facts = this.#reported.update(
      ...factsOf(this.#backend, own, this.#observed, this.#loop.problems, this.#options.onBug),
    )
    if (facts === null) return
    const { healthy, ready, members } = facts
    if (ready && !before.ready) this.#backend.service.forgetFailures()
    if (healthy !== before.healthy) {
      this.#note(healthy ? 'datastore.healthy' : 'datastore.unhealthy', { members: members.length })
    }
    // Log readiness changes only for k3s and k0s. For standalone etcd, they would duplicate the health log entries.
    const { kind } = this.#backend
    if (isKubernetes(kind) && ready !== before.ready) {
      this.#note(`${kind}.${ready ? 'ready' : 'not-ready'}`, {})
    }
    this.#options.onFacts(facts)
  }

  #note(event: string, fields: LogFields, level: LogLevel = 'info'): void {
    this.#options.count(event)
    this.#options.log(level, event, fields)
  }
}

const isMember = (order: MemberOrder): boolean => order.kind === 'etcd' || order.role === 'server'

function ownPart(order: DistributionOrder): unknown {
  if (order.kind === 'none') return order
  const { kind, action, epoch, genesis, self } = order
  const ofKubernetes = order.kind === 'etcd' ? [] : [order.role, order.revision, order.clusterId]
  return [kind, action, epoch, genesis, self, ...ofKubernetes]
}

/** Reconciles the local k3s, k0s or etcd with the latest order (the desired state) in the background. */
export interface Distribution {
  apply(order: DistributionOrder): void
  /** Returns the observed state of k3s, k0s or etcd. Before the first poll, only the data on disk is known. */
  facts(): DistributionFacts
  /** Returns the administrator's kubeconfig. `address` is `lan`, `mesh`, `vip`, or a server's host name or IP. */
  kubeconfig(address: string): Promise<string>
  save(directory: string): Promise<DatastoreSnapshot>
  /** Throws a DatastoreError if the backup cannot be restored on this machine. */
  checkBackup(backup: OpenedBackup): Promise<void>
  /** Offers the local k3s or k0s binary to another machine. Returns null if no local version matches the request. */
  offerProgram(request: ProgramRequest): Promise<ProgramOffer | null>
  /** Reports which k3s binary this machine has, so that a machine without k3s can choose a version. */
  versionReport(request: VersionQuery): Promise<VersionReport>
  readonly drainer: NodeDrainer
  /** Stops reconciling. With `keep`, k3s, k0s or etcd keeps running, and the next daemon adopts the process. */
  stop(keep?: boolean): Promise<void>
}
