/** What the reconciler keeps running: etcd alone, k3s or k0s. It decides when, a backend knows how. */

import type { HostProblem } from '../../../core/base/problem.ts'
import type { LogFields } from '../../../core/events.ts'
import type { DistributionFacts, DistributionOrder } from '../../../core/plan/orders.ts'
import type { DatastoreError } from '../datastore-problems.ts'
import type { ProgramOffer, ProgramRequest } from '../kubernetes/program/from-servers.ts'
import type { Holding, HoldingRequest } from '../kubernetes/program/holdings.ts'
import type { DataState } from '../marker.ts'
import type { NodeDrainer } from '../node-drainer.ts'
import type { DatastoreSnapshot, OpenedBackup } from '../opened-backup.ts'
import type { Launch, Service, ServiceOwner } from '../service/service.ts'
import type { ClusterObservation } from './observation.ts'
import type { ReconcileLoop } from './reconcile-loop.ts'

/** Also for agents, which hold no datastore. */
export type MemberOrder = Exclude<DistributionOrder, { readonly kind: 'none' }>

export interface ReconcilerHandle {
  readonly loop: Pick<ReconcileLoop, 'order' | 'throwIfSuperseded' | 'addProblem' | 'wake' | 'stopped'>
  readonly owner: Pick<ServiceOwner, 'onExit' | 'note'>
  facts(): DistributionFacts
  note(event: string, fields: LogFields): void
  end(why: string): Promise<void>
}

/**
 * Methods throw DatastoreError for what a person can mend. `Desired` is what the order means here now, once
 * in each pass. Optional methods are for Kubernetes alone.
 */
export interface DatastoreBackend<Order extends MemberOrder, Desired> {
  readonly kind: Order['kind']
  readonly service: Service
  readonly drainer: NodeDrainer

  // --- the disk ---
  readonly data: { readonly path: string; readonly markerPath: string; readonly etcd: string }
  readData(): DataState
  isExternal?(order: Order): boolean
  /** An interrupted founding left data that the program cannot start from. */
  isHalfFounded?(order: Order): boolean
  /** The data is of a first start that got nowhere yet: nobody relies on it. */
  isUnfinished?(order: Order): boolean
  /** The datastore has removed this member, which the program's exit did not tell. */
  wasRemoved?(): boolean
  /** Why data has no marker, where that is known. */
  explainForeign?(): DatastoreError | null
  /** Reverts a restore that was cut off. @returns whether there was one */
  undoRestore?(order: Order): Promise<boolean>
  /** All data, its marker last. @returns the new path */
  setAside(epoch: number): Promise<string>
  aside(): string[]
  /**
   * Rebuilds the datastore with this member alone, from a backup or this disk's data of an earlier epoch, of
   * which a copy stays. Sets the marker last.
   */
  reset(order: Order): Promise<void>

  // --- a start ---
  /** Downloads in the background. @returns whether all is here */
  prepare(order: Order): boolean
  desired(order: Order): Promise<Desired>
  /** @throws DatastoreError where the restart would fail: then nothing is ended */
  whyRestart(order: Order, desired: Desired): Promise<string | null>
  /** @returns null: begin the pass again */
  start(order: Order, desired: Desired): Promise<Launch | null>

  // --- what runs ---
  observe(order: Order): Promise<ClusterObservation>
  wrongCluster(order: Order, found: string, recorded: string): DatastoreError
  /** @returns whether this learner votes now */
  promote(order: Order, desired: Desired, observed: ClusterObservation): Promise<boolean>
  /** Also reports problems. */
  whyEnd(order: Order, desired: Desired, observed: ClusterObservation): Promise<string | null>
  /** Whether this member may work for the cluster. */
  isJoined(order: Order, observed: ClusterObservation): boolean
  /** Such as removing departed nodes. @returns whether more is due soon */
  maintain(order: Order, desired: Desired, observed: ClusterObservation): Promise<boolean>
  /** The program exited by itself. */
  onExit(): void
  close(): void

  // --- what is reported ---
  isHealthy(order: Order, observed: ClusterObservation): boolean
  isReady(order: Order, observed: ClusterObservation): boolean
  version(): string | null
  recorded?(): Pick<DistributionFacts, 'revision' | 'prepared' | 'snapshot'>
  readinessProblems(order: Order, observed: ClusterObservation, found: readonly HostProblem[]): HostProblem[]

  // --- on request; the order is null where nothing is to run here ---
  kubeconfig(order: Order | null, address: string): Promise<string>
  save(order: Order, directory: string): Promise<DatastoreSnapshot>
  checkBackup(backup: OpenedBackup): Promise<void>
  offerProgram?(order: Order | null, request: ProgramRequest): Promise<ProgramOffer | null>
  holding?(request: HoldingRequest): Promise<Holding>
  /** Cancels downloads. */
  stop(): void
}
