/** Defines the backend interface for etcd, k3s and k0s. The reconciler decides when to act, and the backend acts. */

import type { HostProblem } from '../../../core/base/problem.ts'
import type { LogFields } from '../../../core/events.ts'
import type { DistributionSpec, ObservedDistributionState } from '../../../core/plan/specs.ts'
import type { DatastoreError } from '../datastore-problems.ts'
import type { BinaryOffer, BinaryRequest } from '../kubernetes/binary/from-servers.ts'
import type { VersionQuery, VersionReport } from '../kubernetes/binary/version-query.ts'
import type { DataState } from '../marker.ts'
import type { NodeDrainer } from '../node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import type { Launch, Service, ServiceOwner } from '../service/service.ts'
import type { ClusterObservation } from './observation.ts'
import type { ReconcileLoop } from './reconcile-loop.ts'

/** The desired state of etcd, k3s or k0s on this machine, which may be a server or an agent. */
export type MemberSpec = Exclude<DistributionSpec, { readonly kind: 'none' }>

export interface ReconcilerHandle {
  readonly loop: Pick<ReconcileLoop, 'spec' | 'throwIfSuperseded' | 'addProblem' | 'wake' | 'stopped'>
  readonly owner: Pick<ServiceOwner, 'onExit' | 'log'>
  observedState(): ObservedDistributionState
  logEvent(event: string, fields: LogFields): void
  stopService(reason: string): Promise<void>
}

/**
 * The operations of one distribution. They throw DatastoreError for problems that an operator can fix. `Desired` is the
 * local configuration that each pass derives from the desired state (`Spec`). Only k3s and k0s implement the optional
 * methods.
 */
export interface DatastoreBackend<Spec extends MemberSpec, Desired> {
  readonly kind: Spec['kind']
  readonly service: Service
  readonly drainer: NodeDrainer

  // --- Data directory ---
  readonly data: { readonly path: string; readonly markerPath: string; readonly etcd: string }
  readData(): DataState
  isExternal?(spec: Spec): boolean
  /** Whether an interrupted bootstrap left data from which k3s or k0s cannot start. */
  isBootstrapBroken?(spec: Spec): boolean
  /**
   * Whether the etcd data was left by a cluster bootstrap that never completed. No other server relies on such data.
   */
  isUnfinished?(spec: Spec): boolean
  /** Whether there is evidence, other than the process's exit message, that this machine was removed from etcd. */
  wasRemoved?(): boolean
  /** Returns a specific error for cluster data that muster did not create, such as that of a manually installed k3s. */
  explainForeign?(): DatastoreError | null
  /** Rolls back an interrupted restore, and returns whether there was one. */
  undoRestore?(spec: Spec): Promise<boolean>
  /**
   * Moves the datastore's data to a backup directory, and returns that directory's path. The marker file, which
   * identifies the data's cluster, moves last, so that an interrupted move leaves no unidentified data.
   */
  quarantineData(epoch: number): Promise<string>
  quarantinedPaths(): string[]
  /**
   * Rebuilds the datastore as a single-member cluster, from a backup or from this machine's existing data, and keeps a
   * copy of the old data. The marker file is written last, because it records the reset as complete.
   */
  reset(spec: Spec): Promise<void>

  // --- Startup ---
  /** Starts any necessary downloads in the background, and returns whether all files are available. */
  prepare(spec: Spec): boolean
  desired(spec: Spec): Promise<Desired>
  /**
   * Returns the reason why the process must restart, or null if no restart is needed. Throws if the process could not
   * be started again, so that the caller leaves it running.
   */
  restartReason(spec: Spec, desired: Desired): Promise<string | null>
  /** Prepares to start etcd, k3s or k0s, and returns the command to run. Null means that the caller must try again. */
  start(spec: Spec, desired: Desired): Promise<Launch | null>

  // --- Monitoring and membership ---
  observe(spec: Spec): Promise<ClusterObservation>
  wrongCluster(spec: Spec, reportedId: string, recorded: string): DatastoreError
  /** Tries to promote the local etcd learner, and returns whether it is now a voting member. */
  promote(spec: Spec, desired: Desired, observed: ClusterObservation): Promise<boolean>
  /**
   * Checks the running etcd, k3s or k0s and reports its problems. Returns a reason to stop it, or null if there is
   * none.
   */
  stopReason(spec: Spec, desired: Desired, observed: ClusterObservation): Promise<string | null>
  /** Whether this node has fully joined the cluster. The periodic tasks in `maintain` run only after that. */
  isJoined(spec: Spec, observed: ClusterObservation): boolean
  /** Runs periodic tasks, such as removing departed nodes. Returns whether more work is pending. */
  maintain(spec: Spec, desired: Desired, observed: ClusterObservation): Promise<boolean>
  /** Called when the reconciler has stopped the process in order to start it again. */
  onRestart?(): void
  /** Called when the process has exited unexpectedly. */
  onExit(): void
  close(): void

  // --- Status reporting ---
  isHealthy(spec: Spec, observed: ClusterObservation): boolean
  isReady(spec: Spec, observed: ClusterObservation): boolean
  version(): string | null
  recordedState?(): Pick<ObservedDistributionState, 'revision' | 'prepared' | 'snapshot'>
  readinessProblems(
    spec: Spec,
    observed: ClusterObservation,
    reportedProblems: readonly HostProblem[],
  ): HostProblem[]

  // --- API requests. `spec` is null if the distribution should not run on this machine. ---
  kubeconfig(spec: Spec | null, address: string): Promise<string>
  save(spec: Spec, directory: string): Promise<DatastoreSnapshot>
  checkBackup(backup: OpenedBackup): Promise<void>
  offerBinary?(spec: Spec | null, request: BinaryRequest): Promise<BinaryOffer | null>
  versionReport?(request: VersionQuery): Promise<VersionReport>
  /** Cancels any running downloads of etcd, k3s or k0s when the backend is shut down. */
  stop(): void
}
