/**
 * Defines the specs (the complete desired state that the core sends to the host layer) and the observed states.
 *
 * Fields keep their released names: `genesis` is the cluster ID, `epoch` counts the attempts to create or rebuild the
 * datastore, and `made` is the attempt that created it.
 */

import type { Digest, Millis, NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import type { KubernetesKind, VpnMode } from '../base/settings.ts'
import type { KubernetesSettings, Manifest } from '../kubernetes/settings.ts'
import type { UnreadyPart } from './vocabulary.ts'

export interface MeshPeer {
  readonly id: NodeId
  readonly name: string
  readonly address: string
  /** The peer's WireGuard public key (32 bytes). */
  readonly wireguardKey: Uint8Array
  /** The peer's endpoints, with the most likely to work first. */
  readonly endpoints: readonly string[]
  readonly session: string | null
}

export interface MeshSpec {
  readonly mode: VpnMode
  /** This node's mesh address, or its LAN address if the VPN mode is `none`. */
  readonly address: string
  readonly cidr: string
  readonly network: string
  /** This node's name, or null once it has left the cluster. */
  readonly name: string | null
  readonly peers: readonly MeshPeer[]
}

export type PathKind = 'direct' | 'relayed' | 'none'

export const RENDEZVOUS = 'rendezvous'

export interface ObservedRelayState {
  /** The relay, or null if the two machines have a direct TCP connection. */
  readonly via: NodeId | typeof RENDEZVOUS | null
  readonly udp?: boolean
  readonly rttMs: number | null
  /**
   * Why the last hole punching failed. `blocked`: no UDP arrives. `routers`: no UDP arrives, although both ends can
   * send UDP to the relay. `one-way`: packets arrive on one side only. `rendezvous`: the relay passes no UDP, so the
   * cause is unknown. `ip-version`: one end has only IPv4, and the other only IPv6.
   */
  readonly obstacle: 'blocked' | 'ip-version' | 'routers' | 'rendezvous' | 'one-way' | 'symmetric-nat' | null
}

export interface ObservedMeshState {
  /** Whether the mesh interface is up. Always true if the VPN mode is `none`. */
  readonly up: boolean
  readonly peers: readonly {
    readonly id: NodeId
    readonly path: PathKind
    /** The round-trip time to the peer, at least 1 ms. */
    readonly rttMs?: number | null
    readonly relay?: ObservedRelayState
  }[]
  readonly problems: readonly HostProblem[]
}

export interface DatastoreMember {
  readonly id: NodeId
  /** The node name. The etcd member's name equals it or starts with it. */
  readonly name: string
  readonly address: string
}

export type DistributionSpec =
  | { readonly kind: 'none' }
  | {
      readonly kind: 'etcd'
      /**
       * What to do with etcd. `initialise` creates the datastore, once per `epoch` and only if no data exists. `join`
       * joins through `members`, first as a learner. `run` only starts an existing member. `reset` makes this server
       * the only member, and marks its data with the new `epoch`. `stop` is for agents and removed nodes.
       */
      readonly action: 'initialise' | 'join' | 'run' | 'reset' | 'stop'
      /**
       * Counts the attempts to create or rebuild the datastore, from 1. The data on disk is marked with this number.
       */
      readonly epoch: number
      /** The attempt number (`epoch`) at which the datastore was created. Data from earlier attempts is never used. */
      readonly made: number
      readonly genesis: Digest
      readonly self: DatastoreMember
      readonly members: readonly DatastoreMember[]
      readonly clusterId: string | null
      /** The names of the machines to remove from etcd's member list. Only muster's leader removes them. */
      readonly gone: readonly string[]
      /** The names of etcd learners to remove, because their join was aborted. */
      readonly evict: readonly string[]
      /** The 32-byte secret from which the cluster's CA is derived. */
      readonly secret: Uint8Array
      /** When restoring a backup (action `reset`): the digest of the decrypted backup file on this disk. */
      readonly backup?: Digest
      /**
       * etcd's heartbeat interval, if high latency requires more than the default. It applies when etcd next starts.
       */
      readonly heartbeatMs?: number
    }
  | KubernetesSpec<'k3s'>
  | KubernetesSpec<'k0s'>

export interface KubernetesSpec<Kind extends KubernetesKind = KubernetesKind> {
  readonly kind: Kind
  readonly role: 'server' | 'agent'
  /** Whether this machine creates, joins, runs, rebuilds or stops the datastore. Agents get only `run` or `stop`. */
  readonly action: 'initialise' | 'join' | 'run' | 'reset' | 'stop'
  readonly epoch: number
  /** Attempts to create the datastore are numbered, and this one succeeded. Join tokens are derived from the number. */
  readonly made: number
  readonly genesis: Digest
  readonly self: DatastoreMember
  /** The datastore's members, in the order in which they joined. */
  readonly members: readonly DatastoreMember[]
  /** All servers, including this one. Every server's certificate must list them (`tls-san`). */
  readonly servers: readonly DatastoreMember[]
  /** The cluster's virtual IP, which the server certificates must also list. */
  readonly address?: string
  /** The names of all current machines, which the leader compares with the Nodes in a restored or rebuilt etcd. */
  readonly machines?: readonly string[]
  /** The SHA-256 of the server CA from `/cacerts`, which join tokens pin. */
  readonly clusterId: string | null
  /** Names of removed machines. Their Kubernetes Nodes are deleted, unless a current member has the same name. */
  readonly gone: readonly string[]
  readonly evict: readonly string[]
  /** The 32-byte secret from which the server token is derived. Null on agents. */
  readonly secret: Uint8Array | null
  /** The 32-byte secret from which the agent token is derived. Null until this node knows it. */
  readonly agentSecret: Uint8Array | null
  /** During a token rotation, the second server secret to try if k3s rejects the token derived from `secret`. */
  readonly otherSecret: Uint8Array | null
  readonly otherAgentSecret: Uint8Array | null
  /** Whether this machine must rotate the k3s tokens, replacing those derived from the previous secrets. */
  readonly renews: boolean
  /** Set during a token rotation, for as long as no other server can have changed the k3s token. */
  readonly isRotationPending?: true
  /** Set once the disruption lock covers the restart that this server awaits. */
  readonly mayRestart?: true
  /** Servers only: set while a settings rollout can still be rolled back. */
  readonly isRolloutUnfinished?: true
  /** The k3s or k0s settings for this machine. Only the settings for servers include manifests. */
  readonly settings: KubernetesSettings
  /** The revision number of the settings. k3s restarts if a new revision changes this machine's configuration. */
  readonly revision: number
  /** The version to run, or null to run whichever binary is installed. */
  readonly version: string | null
  /**
   * The Kubernetes settings that this machine will get next. Their binary and container images are downloaded in
   * advance, once the files for the current settings are complete.
   */
  readonly prepare: { readonly revision: number; readonly settings: KubernetesSettings }
  /** The name of a datastore snapshot that the host layer must take, unless it is already on this disk. */
  readonly snapshot: string | null
  /** When rebuilding the datastore: the local snapshot to restore, or null to use the existing data. */
  readonly source: string | null
  /** When restoring a backup (action `reset`): the digest of the decrypted backup file on this disk. */
  readonly backup?: Digest
}

export interface ObservedDistributionState {
  readonly version: string | null
  readonly dataPresent: boolean
  /** The data on disk is complete enough for the datastore to start from it. */
  readonly dataBegun: boolean
  readonly dataEpoch: number | null
  readonly dataGenesis: Digest | null
  readonly running: boolean
  /** The local datastore member responds, has a leader and is a voter. */
  readonly healthy: boolean
  /** The local datastore member is a voter. Also true with an external datastore. */
  readonly voter: boolean
  /** Set if the local datastore member has no leader or is not running. Absent if unknown. */
  readonly leaderless?: true
  /** The distribution is ready. For k3s this includes the API server and this machine's Node. */
  readonly ready: boolean
  /** What fails if k3s or k0s has been ready since its start, but is not ready now. */
  readonly unready?: UnreadyPart
  /** Set if k3s must restart to register its deleted Node, and needs the disruption lock for that. */
  readonly awaitsRestart?: true
  /** etcd's cluster ID, or the hash of k3s' server CA. */
  readonly clusterId: string | null
  readonly members: readonly { readonly name: string; readonly voter: boolean; readonly healthy: boolean }[]
  /** The Nodes that the API server lists. Empty on agents. */
  readonly nodes: readonly {
    readonly name: string
    readonly ready: boolean
    readonly version: string | null
    readonly architecture?: string
  }[]
  /** The settings revision with which k3s last started, as recorded on disk. */
  readonly revision: number | null
  /** The revision of the settings whose k3s or k0s binary and container images have been downloaded and verified. */
  readonly prepared: number | null
  readonly snapshot: string | null
  /** The last committed Raft index of this etcd member. It is reported only while etcd has no quorum. */
  readonly logIndex: number | null
  readonly problems: readonly HostProblem[]
}

/** Tells the host layer which manifests k3s or k0s may apply on this machine (core/datastore/manifest-lease.ts). */
export interface ManifestsSpec {
  readonly kind: KubernetesKind
  readonly planned: readonly Manifest[]
  /** Whether this machine must fetch the manifests. Only servers do. */
  readonly shouldFetch: boolean
  /** The names of the manifests that k3s or k0s may apply now. The files of all other manifests are hidden from it. */
  readonly due: readonly string[]
  /**
   * The monotonic time until which this server may apply or delete manifests. Null if the server must not change
   * manifests, because its cluster state may be outdated.
   */
  readonly until: Millis | null
}

/** Tells the host layer whether to hold the cluster's virtual IP (core/shared-address/lease.ts). */
export interface AddressSpec {
  /** The sequence number of the request, which the host layer reports back once it has removed the virtual IP. */
  readonly number: number
  readonly address: string | null
  /**
   * Whether this machine should hold the cluster's virtual IP, and until what monotonic time. `as-is` keeps an address
   * that was configured before the daemon restarted, until the address expires.
   */
  readonly hold: { readonly until: Millis } | 'no' | 'as-is'
  /**
   * True if no server has held the cluster's virtual IP recently, so a host that answers on it is an address conflict.
   */
  readonly isNew: boolean
}

export interface ObservedAddressState {
  readonly address: string | null
  /**
   * Whether this machine can take the cluster's virtual IP: it is in the same subnet, and no other host uses the IP.
   */
  readonly canHold: boolean
  readonly isSet: boolean
  /** The sequence number of the last request to remove the virtual IP that this machine has carried out. */
  readonly done: number
  /** Set if this machine got its own IP address by DHCP, in the subnet that contains the cluster's virtual IP. */
  readonly isLeased?: true
  readonly problems: readonly HostProblem[]
}

/** Tells the host layer which machines to mark as failed in Kubernetes (core/failover/lost-machines.ts). */
export interface FailoverSpec {
  readonly lost: readonly LostMachine[]
  readonly stalled: readonly StalledMachine[]
  /** The addresses of the reachable servers, in the order in which to try their Kubernetes APIs. */
  readonly servers: readonly string[]
  /** When this list of failed machines expires, on the monotonic clock. */
  readonly until: Millis
}

/** A machine whose daemon responds, but whose Kubernetes API does not (core/failover/stalled-machines.ts). */
export interface StalledMachine {
  readonly name: string
  /** Whether another machine has failed since the stall began, so that this machine still routes to dead pods. */
  readonly hasMissedFailure: boolean
}

export interface LostMachine {
  readonly name: string
  readonly address: string
  /**
   * The failed machine's host name, used to release its Kubernetes Leases. Null if another server has the same name.
   */
  readonly hostName: string | null
}
