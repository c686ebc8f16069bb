/** What differs between k3s and k0s. It keeps no state but its open connections. */
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import type { DataState } from '../marker.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import type { ReconcilerHandle } from '../reconciler/backend.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import type { ExitReason } from '../service/exit-reason.ts'
import type { Launch } from '../service/service.ts'
import type { ClientCredentials, KubernetesApi } from './api.ts'
import type { MachineNetwork } from './machine/machine-network.ts'
import type { RemovedNode } from './nodes/departed-nodes.ts'
import type { KubernetesPaths } from './paths.ts'
import type { InstalledProgram } from './program/program.ts'

/** A server's CA keys are part of its data. */
export interface KubernetesData extends DataState {
  /** The program knows that its member was removed, and would join as a new one by itself. */
  readonly isTombstone: boolean
}

export interface StartContext {
  readonly machine: MachineNetwork
  /** To join, or to run through. */
  readonly target: string | null
  readonly version: string | null
}

/** `isNew` founds a datastore: for one single start. */
export interface LaunchContext extends StartContext {
  readonly isNew: boolean
}

export interface ResetContext extends Pick<ReconcilerHandle, 'loop' | 'note' | 'end'> {
  /** Also repairs what is on the disk by then. @returns the program's path */
  install(): Promise<string>
}

/** Methods throw DatastoreError for what a person can mend. See also backend.ts. */
export interface Distro {
  readonly paths: KubernetesPaths

  // --- the disk ---
  readData(): KubernetesData
  setAside(epoch: number): Promise<string>
  undoRestore(order: KubernetesOrder): Promise<boolean>
  aside(): string[]
  /**
   * Before each start, takes away the files that a power cut has torn, and prepares for the next cut.
   * @returns what the program will make again
   */
  repair(version: string): Promise<string[]>
  /** Syncs what the program has written beside etcd, before anybody relies on a new member. */
  sync(): Promise<void>

  // --- a start ---
  /** Before a start, or before the program ends for a restart. */
  check(order: KubernetesOrder, machine: MachineNetwork): Promise<void>
  checkPorts(order: KubernetesOrder): Promise<void>
  /** Also while the program runs, for its next start. */
  writeFiles(order: KubernetesOrder, context: StartContext): Promise<void>
  /** The program restarts when this changes. */
  restartFingerprint(order: KubernetesOrder, context: StartContext): string
  launch(order: KubernetesOrder, start: LaunchContext): Omit<Launch, 'binary'>
  reset(order: KubernetesOrder, context: StartContext, by: ResetContext): Promise<void>
  warnings(order: KubernetesOrder, context: StartContext): Promise<HostProblem[]>
  sharedFiles(order: KubernetesOrder): readonly { readonly sha256: string; readonly path: string }[]

  // --- what runs ---
  /** Only a restart lets pods here reach other machines. As of the last `warnings`. */
  isPodNetworkLost(): boolean
  /** Whether a server answers, of whatever cluster. */
  isReachable(address: string, role: KubernetesOrder['role']): Promise<boolean>
  /** On a server, also lets others join through it. */
  observe(order: KubernetesOrder): Promise<ClusterObservation>
  /** False without a kubelet. */
  hasNode(order: KubernetesOrder): boolean
  /** The datastore was restored, and still has the backup's token. */
  hasFormerToken(order: KubernetesOrder | null): boolean
  /** @returns false where the program must restart for that */
  renewToken(order: KubernetesOrder): Promise<boolean>
  /** @param through address of a voter */
  promote(observed: ClusterObservation, through: string): Promise<boolean>
  removeDepartedNodes(
    order: KubernetesOrder,
    observed: ClusterObservation,
    now: number,
  ): Promise<RemovedNode[]>
  syncLabels(order: KubernetesOrder, observed: ClusterObservation): Promise<string[]>
  ensureSnapshot(name: string, program: InstalledProgram, path: string): Promise<void>
  save(
    order: KubernetesOrder,
    program: InstalledProgram,
    directory: string,
    path: string,
  ): Promise<DatastoreSnapshot>
  checkBackup(backup: OpenedBackup): void
  exitProblem(
    reason: ExitReason,
    how: string,
    failures: number,
    order: KubernetesOrder | null,
  ): HostProblem | null
  /** Null without a kubelet. The caller closes it. */
  kubeletApi(order: KubernetesOrder): Promise<KubernetesApi | null>
  adminCredentials(): Promise<ClientCredentials | null>
  close(): void
}
