/**
 * Keeps this machine's etcd, k3s or k0s running: compares the desired state with the disk, process and cluster,
 * takes the next step, and reports the result. After a crash, the daemon resumes at the same step:
 *
 *     data is ours → binary downloaded → ports free → files written → running → learner → voter → ready
 *
 * It never creates a datastore over foreign data, never writes a bootstrap flag into a file that survives a reboot,
 * never starts anything before the desired state is known, and never deletes data (rules 4 and 8 of docs/protocol.md).
 * It restarts the process only for a new role or new settings, or if the process is already unusable, because the
 * quorum may depend on it (rule 6 of docs/protocol.md).
 */
import { isDeepStrictEqual } from 'node:util'
import { isKubernetes } from '../../../core/base/settings.ts'
import type { LogFields } from '../../../core/events.ts'
import { DATA_DAMAGED } from '../../../core/plan/datastore-alarms.ts'
import type { DistributionSpec, ObservedDistributionState } from '../../../core/plan/specs.ts'
import type { OnBug } from '../../../core/status/guard.ts'
import type { LogLevel, WriteLog } from '../../base/log/log.ts'
import { nothingToSave } from '../datastore-problems.ts'
import { isLogBlank } from '../etcd/blank-log.ts'
import type { BinaryOffer, BinaryRequest } from '../kubernetes/binary/from-servers.ts'
import {
  EMPTY_VERSION_REPORT,
  type VersionQuery,
  type VersionReport,
} from '../kubernetes/binary/version-query.ts'
import { sameDatastore } from '../marker.ts'
import type { NodeDrainer } from '../node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import {
  BLOCKED_POLL_INTERVAL_MS,
  bootstrapBackoffMs,
  EVICT_POLL_INTERVAL_MS,
  HEALTHY_POLL_INTERVAL_MS,
  STOPPED_POLL_INTERVAL_MS,
} from '../timing.ts'
import type { DatastoreBackend, MemberSpec, ReconcilerHandle } from './backend.ts'
import { ensureDataOwnership } from './data-ownership.ts'
import { type ClusterObservation, NOTHING_OBSERVED } from './observation.ts'
import { ReconcileLoop } from './reconcile-loop.ts'
import { buildObservedState, observedStateFromDisk, ReportedState } from './reported-state.ts'

export interface ReconcilerOptions {
  /** The directory in which muster keeps its own state about etcd, k3s or k0s. */
  readonly directory: string
  readonly pollFastMs: number
  onObservedState(observedState: ObservedDistributionState): void
  readonly log: WriteLog
  count(counter: string): void
  readonly onBug?: OnBug | undefined
}

export class DatastoreReconciler<Spec extends MemberSpec, Desired> implements Distribution {
  readonly #options: ReconcilerOptions
  readonly #backend: DatastoreBackend<Spec, Desired>
  readonly #reported: ReportedState
  readonly #loop: ReconcileLoop
  #observed: ClusterObservation = NOTHING_OBSERVED
  #hasStarted = false
  /** How many times this daemon has retried a failed bootstrap, and the earliest time for the next attempt. */
  #bootstrapRetries = { times: 0, notBefore: 0 }

  constructor(
    options: ReconcilerOptions,
    createBackend: (reconciler: ReconcilerHandle) => DatastoreBackend<Spec, Desired>,
  ) {
    this.#options = options
    this.#loop = new ReconcileLoop({
      directory: options.directory,
      pollFastMs: options.pollFastMs,
      begin: () => this.#backend.service.adopt(),
      reconcile: (spec) => this.#reconcile(spec),
      report: (spec) => this.#report(spec),
    })

    this.#backend = createBackend({
      loop: this.#loop,
      owner: {
        onExit: () => this.#loop.wake(),
        log: (level, event, fields) => this.#logEvent(event, fields, level),
      },
      observedState: () => this.observedState(),
      logEvent: (event, fields) => this.#logEvent(event, fields),
      stopService: (reason) => this.#stopService(reason),
    })

    this.#reported = new ReportedState(observedStateFromDisk(this.#backend), () =>
      this.#backend.quarantinedPaths(),
    )
  }

  get drainer(): NodeDrainer {
    return this.#backend.drainer
  }

  apply(spec: DistributionSpec): void {
    const previousSpec = this.#loop.spec
    if (!this.#loop.apply(spec)) return
    // If this node's own desired state has changed, reset the restart backoff to try the new settings at once.
    if (!isDeepStrictEqual(localPart(spec), previousSpec && localPart(previousSpec))) {
      this.#backend.service.forgetFailures()
    }
  }

  observedState(): ObservedDistributionState {
    return this.#reported.current
  }

  async kubeconfig(address: string): Promise<string> {
    return this.#backend.kubeconfig(this.#backendSpec(), address)
  }

  async save(directory: string): Promise<DatastoreSnapshot> {
    const spec = this.#backendSpec()
    if (spec === null || !this.observedState().healthy) throw nothingToSave()
    return this.#backend.save(spec, directory)
  }

  async offerBinary(request: BinaryRequest): Promise<BinaryOffer | null> {
    return (await this.#backend.offerBinary?.(this.#backendSpec(), request)) ?? null
  }

  async versionReport(request: VersionQuery): Promise<VersionReport> {
    return (await this.#backend.versionReport?.(request)) ?? EMPTY_VERSION_REPORT
  }

  checkBackup(backup: OpenedBackup): Promise<void> {
    return this.#backend.checkBackup(backup)
  }

  async stop(keepRunning = false): Promise<void> {
    const loopStopped = this.#loop.stop()
    this.#backend.stop()
    this.#backend.close()

    await loopStopped
    if (keepRunning) this.#backend.close()
    else await this.#stopService('the daemon stops')
  }

  /** Runs one pass. Like the methods that it calls, it returns the milliseconds until the next pass. */
  async #reconcile(spec: DistributionSpec | null): Promise<number> {
    this.#observed = NOTHING_OBSERVED
    if (await this.#backend.service.checkExit(performance.now())) this.#backend.onExit()

    // There is no desired state yet. Leftover etcd data on disk prevents this machine from forming a cluster, so poll
    // more often in that case, to notice quickly when an operator removes the data.
    if (spec === null) {
      return this.#backend.readData().isPresent ? BLOCKED_POLL_INTERVAL_MS : STOPPED_POLL_INTERVAL_MS
    }

    const backendSpec = this.#isForBackend(spec) ? spec : null
    const isPrepared = backendSpec === null || this.#backend.prepare(backendSpec)
    if (backendSpec !== null && backendSpec.action !== 'stop') return this.#applySpec(backendSpec, isPrepared)

    await this.#stopService('it should not run here')
    return isPrepared ? STOPPED_POLL_INTERVAL_MS : BLOCKED_POLL_INTERVAL_MS
  }

  async #applySpec(spec: Spec, isPrepared: boolean): Promise<number> {
    const { service } = this.#backend
    if (spec.action === 'reset' && !sameDatastore(this.#backend.readData().marker, spec)) {
      if (!isPrepared) return BLOCKED_POLL_INTERVAL_MS
      await this.#backend.reset(spec)
      return 0
    }

    await this.#ensureOwnData(spec)
    const desired = await this.#backend.desired(spec)
    if (service.isRunning) {
      const reason = await this.#backend.restartReason(spec, desired)
      if (reason === null) return this.#observe(spec, desired)
      await this.#stopForRestart(spec, reason)
    }

    const waitMs = service.restartAt - performance.now()
    this.#loop.addProblem(service.failure)
    if (waitMs > 0) return waitMs
    if (!isPrepared) return BLOCKED_POLL_INTERVAL_MS

    // Check once more for a running etcd, k3s or k0s, to avoid starting a duplicate. If the previous daemon crashed
    // just after forking the process, the process may not have been recognisable at the earlier check.
    if (await service.adopt()) return this.#loop.pollMs()
    const launch = await this.#backend.start(spec, desired)
    if (launch !== null) {
      this.#hasStarted = true
      await service.start(launch)
      this.#loop.markChanged()
    }
    return this.#loop.pollMs()
  }

  #ensureOwnData(spec: Spec): Promise<void> {
    const backend = this.#backend
    const { service } = backend
    const isBootstrapBroken = this.#isBootstrapBroken(spec)

    const data = {
      ...backend.data,
      read: () => {
        const dataState = backend.readData()
        return { ...dataState, hasLog: dataState.hasLog || backend.isExternal?.(spec) === true }
      },
      wasRemoved: () =>
        service.wasRemoved ||
        backend.wasRemoved?.() === true ||
        // An etcd with corrupt data cannot start, so it never learns that it was removed from the cluster. Assume that
        // it was removed if the plan tells it to join again. The other members still have the data.
        (spec.action === 'join' && service.failure?.code === DATA_DAMAGED),
      end: (reason: string) => this.#stopService(reason),
      undoRestore: async () => (await backend.undoRestore?.(spec)) === true,
      quarantine: async (epoch: number) => {
        await this.#stopService('its data is moved aside')
        this.#loop.throwIfSuperseded(spec)
        const path = await backend.quarantineData(epoch)
        service.forgetFailures()
        if (isBootstrapBroken) {
          const { times: retries } = this.#bootstrapRetries
          this.#bootstrapRetries = {
            times: retries + 1,
            notBefore: performance.now() + bootstrapBackoffMs(retries),
          }
        }
        this.#logEvent('datastore.moved-aside', { path })
      },
      explainForeign: () => backend.explainForeign?.() ?? null,
      throwIfSuperseded: () => this.#loop.throwIfSuperseded(spec),
    }

    return ensureDataOwnership(data, spec, isMember(spec), isBootstrapBroken)
  }

  /** Whether the local data comes from a failed bootstrap or join, and may be moved aside now. */
  #isBootstrapBroken(spec: Spec): boolean {
    const backend = this.#backend
    if (backend.isBootstrapBroken?.(spec) === true) {
      return performance.now() >= this.#bootstrapRetries.notBefore
    }

    // Discard the data of an interrupted bootstrap or join only before this daemon first starts the datastore, and
    // never while it runs. Discarded data is kept on disk, so discarding it after every crash would fill the disk.
    if (this.#hasStarted || backend.service.isRunning) return false
    if (backend.isUnfinished?.(spec) === true) return true
    return (spec.action === 'initialise' || spec.action === 'join') && isLogBlank(backend.data.etcd)
  }

  async #observe(spec: Spec, desired: Desired): Promise<number> {
    const backend = this.#backend
    const observed = await backend.observe(spec)
    this.#observed = observed
    const { clusterId, memberState } = observed

    if (clusterId !== null && spec.clusterId !== null && clusterId !== spec.clusterId) {
      throw backend.wrongCluster(spec, clusterId, spec.clusterId)
    }

    if (spec.action === 'join' && memberState === 'learner') {
      this.#loop.throwIfSuperseded(spec)
      if (await backend.promote(spec, desired, observed)) {
        this.#logEvent('datastore.promoted', { member: spec.self.name })
        return 0
      }
    }

    const reason = await backend.stopReason(spec, desired, observed)
    if (reason !== null) {
      await this.#stopForRestart(spec, reason)
      return 0
    }

    if (spec.action !== 'run' || !backend.isJoined(spec, observed)) return this.#loop.pollMs()
    const isBusy = await backend.maintain(spec, desired, observed)
    if (!backend.isReady(spec, observed)) return this.#loop.pollMs()
    return isBusy ? EVICT_POLL_INTERVAL_MS : HEALTHY_POLL_INTERVAL_MS
  }

  async #stopForRestart(spec: Spec, reason: string): Promise<void> {
    this.#loop.throwIfSuperseded(spec)
    await this.#stopService(reason)
    if (!this.#loop.stopped.aborted) this.#backend.onRestart?.()
  }

  async #stopService(reason: string): Promise<void> {
    await this.#backend.service.end(reason)
    this.#backend.close()
  }

  #isForBackend(spec: DistributionSpec): spec is Spec {
    return spec.kind === this.#backend.kind
  }

  #backendSpec(): Spec | null {
    const { spec } = this.#loop
    return spec !== null && this.#isForBackend(spec) ? spec : null
  }

  #report(spec: DistributionSpec | null): void {
    const previousState = this.observedState()
    const backendSpec = spec !== null && this.#isForBackend(spec) ? spec : null
    const observedState = this.#reported.update(
      ...buildObservedState(
        this.#backend,
        backendSpec,
        this.#observed,
        this.#loop.problems,
        this.#options.onBug,
      ),
    )
    if (observedState === null) return

    const { healthy, ready, members } = observedState
    if (ready && !previousState.ready) this.#backend.service.forgetFailures()
    if (healthy !== previousState.healthy) {
      this.#logEvent(healthy ? 'datastore.healthy' : 'datastore.unhealthy', { members: members.length })
    }

    // Log readiness changes only for k3s and k0s. For standalone etcd, they would duplicate the health log entries.
    const { kind } = this.#backend
    if (isKubernetes(kind) && ready !== previousState.ready) {
      this.#logEvent(`${kind}.${ready ? 'ready' : 'not-ready'}`, {})
    }

    this.#options.onObservedState(observedState)
  }

  #logEvent(event: string, fields: LogFields, level: LogLevel = 'info'): void {
    this.#options.count(event)
    this.#options.log(level, event, fields)
  }
}

const isMember = (spec: MemberSpec): boolean => spec.kind === 'etcd' || spec.role === 'server'

/** Returns the fields of the desired state that concern this machine itself, for comparison with an earlier state. */
function localPart(spec: DistributionSpec): unknown {
  if (spec.kind === 'none') return spec
  const { kind, action, epoch, genesis, self } = spec
  const kubernetesFields = spec.kind === 'etcd' ? [] : [spec.role, spec.revision, spec.clusterId]
  return [kind, action, epoch, genesis, self, ...kubernetesFields]
}

/** Reconciles the local k3s, k0s or etcd with the latest desired state in the background. */
export interface Distribution {
  apply(spec: DistributionSpec): void
  /** Returns the observed state of k3s, k0s or etcd. Before the first poll, only the data on disk is known. */
  observedState(): ObservedDistributionState
  /** Returns the administrator's kubeconfig. `address` is `lan`, `mesh`, `vip`, or a server's host name or IP. */
  kubeconfig(address: string): Promise<string>
  save(directory: string): Promise<DatastoreSnapshot>
  /** Throws a DatastoreError if the backup cannot be restored on this machine. */
  checkBackup(backup: OpenedBackup): Promise<void>
  /** Offers the local k3s or k0s binary to another machine. Returns null if no local version matches the request. */
  offerBinary(request: BinaryRequest): Promise<BinaryOffer | null>
  /** Reports which k3s binary this machine has, so that a machine without k3s can choose a version. */
  versionReport(request: VersionQuery): Promise<VersionReport>
  readonly drainer: NodeDrainer
  /** Stops reconciling. With `keep`, k3s, k0s or etcd keeps running, and the next daemon adopts the process. */
  stop(keep?: boolean): Promise<void>
}
