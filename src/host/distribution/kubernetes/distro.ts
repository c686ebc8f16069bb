/** Defines the interface for everything that differs between k3s and k0s. */
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import type { DataState } from '../marker.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import type { ReconcilerHandle } from '../reconciler/backend.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import type { Launch } from '../service/service.ts'
import type { ClientCredentials, KubernetesApi } from './api.ts'
import type { InstalledBinary } from './binary/binary.ts'
import type { MachineNetwork } from './machine/machine-network.ts'
import type { RemovedNode } from './nodes/departed-nodes.ts'
import type { KubernetesPaths } from './paths.ts'
import type { PodNetworkState } from './restore/reset-pod-network.ts'

/** The state of k3s' or k0s' data on disk. A server's CA keys also count as data. */
export interface KubernetesData extends DataState {
  /**
   * Whether k3s wrote a tombstone file because its etcd member was removed. With that file, k3s would rejoin as a new
   * member at its next start, without muster's approval.
   */
  readonly isTombstone: boolean
}

export interface StartContext {
  readonly machine: MachineNetwork
  /** The address of the control plane server that this node uses to join the cluster. */
  readonly target: string | null
  readonly version: string | null
  /** True for the first start on a restored datastore, as restore/isolated-start.ts describes. */
  readonly isIsolated?: boolean
}

/** The inputs for starting k3s or k0s. `isNew` is true only for the start that bootstraps a new datastore. */
export interface LaunchContext extends StartContext {
  readonly isNew: boolean
}

export interface ResetContext extends Pick<ReconcilerHandle, 'loop' | 'logEvent' | 'stopService'> {
  /** Repairs files that a power cut has corrupted, installs the k3s or k0s binary, and returns the binary's path. */
  install(): Promise<string>
}

/** The k3s- or k0s-specific operations (see backend.ts). They throw DatastoreError for problems an operator can fix. */
export interface Distro {
  readonly paths: KubernetesPaths

  // --- Data directory ---
  readData(): KubernetesData
  /** Moves the cluster's data aside, and returns its new path. */
  quarantineData(epoch: number): Promise<string>
  /** Rolls back an interrupted restore, and returns whether it did. */
  undoRestore(spec: KubernetesSpec): Promise<boolean>
  quarantinedPaths(): string[]
  /**
   * Discards files that a power cut has corrupted, and enables durable writes, before each start. Returns the discarded
   * paths, which k3s or k0s regenerates.
   */
  repair(version: string): Promise<string[]>
  /** Flushes keys and certificates to disk, before the cluster starts to rely on a new member. */
  sync(): Promise<void>

  // --- Startup ---
  /** Validates the settings before a start, and before the running process is stopped for a restart. */
  check(spec: KubernetesSpec, machine: MachineNetwork): Promise<void>
  checkPorts(spec: KubernetesSpec): Promise<void>
  /** Writes the configuration files. It is also called while k3s or k0s runs, to prepare the next start. */
  writeFiles(spec: KubernetesSpec, context: StartContext): Promise<void>
  /** Serialises the settings that require a restart of k3s or k0s when they change. */
  restartFingerprint(spec: KubernetesSpec, context: StartContext): string
  /** Creates the certificate authorities of a new cluster, before its first start. */
  createAuthorities?(): Promise<void>
  launch(spec: KubernetesSpec, start: LaunchContext): Omit<Launch, 'binary'>
  /** Rebuilds the datastore with this server as its only member, from its data, a snapshot or a backup. */
  reset(spec: KubernetesSpec, context: StartContext, resetContext: ResetContext): Promise<void>
  podNetworkState(spec: KubernetesSpec, machine: MachineNetwork): PodNetworkState
  warnings(spec: KubernetesSpec, context: StartContext): Promise<HostProblem[]>
  /** Lists the local files that other machines must be able to download. */
  sharedFiles(spec: KubernetesSpec): readonly { readonly sha256: string; readonly path: string }[]

  // --- Monitoring and membership ---
  /** Whether the last check found that local pods cannot reach pods on other machines. Restarting k3s repairs that. */
  isPodNetworkLost(): boolean
  /** Restarts the pods whose addresses are outside of the Node's pod range, and returns their number. */
  restartStrandedPods?(): Promise<number>
  /** Whether a server responds at the address. This does not check which cluster the server belongs to. */
  isReachable(address: string, role: KubernetesSpec['role']): Promise<boolean>
  /** Polls the cluster's state. On a k0s server it also creates the Secrets that other nodes need to join. */
  observe(spec: KubernetesSpec): Promise<ClusterObservation>
  /** Whether this machine runs a kubelet, and therefore has a Node. */
  hasNode(spec: KubernetesSpec): boolean
  /** Whether k3s was restored from a backup and still expects the join token from the time of that backup. */
  hasFormerToken(spec: KubernetesSpec | null): boolean
  /** Rotates the datastore to the plan's current token. Returns false if k3s or k0s must restart to use it. */
  renewToken(spec: KubernetesSpec): Promise<boolean>
  /** Asks the voting etcd member at `voterAddress` to promote the local learner. */
  promote(observed: ClusterObservation, voterAddress: string): Promise<boolean>
  /** Asks the etcd member at `voterAddress` to remove the learner of this server's interrupted join, if any. */
  removeStaleLearner?(spec: KubernetesSpec, voterAddress: string): Promise<boolean>
  removeDepartedNodes(spec: KubernetesSpec, observed: ClusterObservation, now: number): Promise<RemovedNode[]>
  /** Applies the configured labels and taints, and returns the names of the Nodes that changed. */
  syncLabels(spec: KubernetesSpec, observed: ClusterObservation): Promise<string[]>
  /** Takes the named snapshot before a rollout, unless it was already taken. */
  ensureSnapshot(name: string, binary: InstalledBinary, searchPath: string): Promise<void>
  save(
    spec: KubernetesSpec,
    binary: InstalledBinary,
    directory: string,
    searchPath: string,
  ): Promise<DatastoreSnapshot>
  checkBackup(backup: OpenedBackup): void
  exitProblem(
    reason: ExitReason,
    exitStatus: string,
    failures: number,
    spec: KubernetesSpec | null,
  ): HostProblem | null
  /** Connects with the kubelet's credentials, or returns null without a kubelet. The caller must close the client. */
  kubeletApi(spec: KubernetesSpec): Promise<KubernetesApi | null>
  /** Returns the client with which `observe` polls the local API server. The caller must not close it. */
  currentApi(): KubernetesApi | null
  kubeletCredentials(spec: KubernetesSpec): Promise<ClientCredentials | null>
  adminCredentials(): Promise<ClientCredentials | null>
  close(): void
}
