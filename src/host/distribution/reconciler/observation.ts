/** Defines the result of one poll of the local etcd, k3s or k0s. */
import { ETCD_UNOBSERVED, type EtcdObservation } from '../etcd/observe.ts'
import type { KubernetesNode } from '../kubernetes/api.ts'

/** The cluster's state as seen from this machine. With an external datastore, `voter` means that the API is ready. */
export interface ClusterObservation extends EtcdObservation {
  /** etcd's cluster ID or, with Kubernetes, the hash of the server CA. */
  readonly clusterId: string | null
  readonly version: string | null
  /** The API server is ready, and others can join through it. */
  readonly apiReady: boolean
  readonly nodes: readonly KubernetesNode[]
  readonly self: KubernetesNode | null
}

export const NOTHING_OBSERVED: ClusterObservation = {
  ...ETCD_UNOBSERVED,
  apiReady: false,
  nodes: [],
  self: null,
}
