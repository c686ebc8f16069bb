/** Defines the result of one poll of the local etcd, k3s or k0s. */
import type { UnreadyPart } from '../../../core/plan/vocabulary.ts'
import { ETCD_UNOBSERVED, type EtcdObservation } from '../etcd/observe.ts'
import type { KubernetesNode } from '../kubernetes/api.ts'

/**
 * The cluster's state as seen from this machine. With an external datastore there is no etcd member, so `memberState`
 * is `voter` whenever the API server is ready.
 */
export interface ClusterObservation extends EtcdObservation {
  /** etcd's cluster ID or, with Kubernetes, the hash of the server CA. */
  readonly clusterId: string | null
  readonly version: string | null
  /** Whether the local API server is ready, so that other nodes can join through this server. */
  readonly apiReady: boolean
  readonly nodes: readonly KubernetesNode[]
  readonly self: KubernetesNode | null
  /** What fails if k3s or k0s has been ready since its start, but is not ready now. */
  readonly unready?: UnreadyPart
  /** If this machine's Node was deleted: how k3s or k0s gets the restart that registers the Node again. */
  readonly restartToRegister?: 'at-once' | 'under-lock' | 'by-operator'
}

export const NOTHING_OBSERVED: ClusterObservation = {
  ...ETCD_UNOBSERVED,
  apiReady: false,
  nodes: [],
  self: null,
}
