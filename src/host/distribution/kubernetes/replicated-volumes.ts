/** Defines the types for volumes that a storage system, such as Longhorn, replicates across machines. */
import type { ApiRequester } from './objects.ts'

export interface ReplicatedVolume {
  /** The name of the PersistentVolume. */
  readonly name: string
  /** The PersistentVolumeClaim as `namespace/name`, or the volume's own name if it has no claim. */
  readonly claim: string
  /** Whether the volume is attached to a node. Longhorn rebuilds replicas only for attached volumes. */
  readonly isInUse: boolean
  readonly isHealthy: boolean
  /** The names of the machines that have a healthy replica of this volume. */
  readonly good: readonly string[]
  /** The names of the machines whose replica is being rebuilt. */
  readonly rebuilding: readonly string[]
  /** The names of the machines whose replica has failed. */
  readonly failed: readonly string[]
}

export type ReadReplicatedVolumes = (api: ApiRequester) => Promise<ReplicatedVolume[]>
