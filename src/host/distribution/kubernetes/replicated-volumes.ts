/** Describes volumes that a storage system replicates across machines. A feature such as Longhorn reads them. */
import type { Requests } from './objects.ts'

export interface ReplicatedVolume {
  /** Of its PersistentVolume. */
  readonly name: string
  /** As `namespace/name`; without a claim, the volume's own name. */
  readonly claim: string
  /** Longhorn rebuilds replicas only then. */
  readonly isInUse: boolean
  readonly isHealthy: boolean
  /** These three name the machines that have such a replica. */
  readonly good: readonly string[]
  readonly rebuilding: readonly string[]
  readonly failed: readonly string[]
}

export type ReadReplicatedVolumes = (api: Requests) => Promise<ReplicatedVolume[]>
