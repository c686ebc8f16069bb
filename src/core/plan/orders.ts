/** Defines orders (the complete desired state that the core sends to the host layer) and facts (the observed state). */
import type { Digest, Millis, NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import type { KubernetesKind, VpnMode } from '../base/settings.ts'
import type { KubernetesSettings, Manifest } from '../kubernetes/settings.ts'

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

export interface MeshOrder {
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

export interface RelayFacts {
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

export interface MeshFacts {
  /** Whether the mesh interface is up. Always true if the VPN mode is `none`. */
  readonly up: boolean
  readonly peers: readonly {
    readonly id: NodeId
    readonly path: PathKind
    /** The round-trip time to the peer, at least 1 ms. */
    readonly rttMs?: number | null
    readonly relay?: RelayFacts
  }[]
  readonly problems: readonly HostProblem[]
}

export interface DatastoreMember {
  readonly id: NodeId
  /** The node name. The etcd member's name equals it or starts with it. */
  readonly name: string
  readonly address: string
}

export type DistributionOrder =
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
      /**
       * The number (`epoch`) of the attempt that created the datastore. A rebuild never uses data from an earlier
       * attempt.
       */
      readonly made: number
      readonly genesis: Digest
      readonly self: DatastoreMember
      readonly members: readonly DatastoreMember[]
      readonly clusterId: string | null
      /** The names of the etcd members to remove, even if they vote. The list is empty except on muster's leader. */
      readonly gone: readonly string[]
      /** The names of etcd learners to remove, because their join was aborted. */
      readonly evict: readonly string[]
      /** The 32-byte secret from which the cluster's CA is derived. */
      readonly secret: Uint8Array
      /** When restoring a backup (action `reset`): the digest of the decrypted backup file on this disk. */
      readonly backup?: Digest
      /** A longer heartbeat interval for distant servers. It applies from etcd's next start. */
      readonly heartbeatMs?: number
    }
  | KubernetesOrder<'k3s'>
  | KubernetesOrder<'k0s'>

export interface KubernetesOrder<Kind extends KubernetesKind = KubernetesKind> {
  readonly kind: Kind
  readonly role: 'server' | 'agent'
  /** What to do with the datastore, as described in {@link DistributionOrder}. Agents get only `run` or `stop`. */
  readonly action: 'initialise' | 'join' | 'run' | 'reset' | 'stop'
  readonly epoch: number
  /**
   * The number (`epoch`) of the attempt that created the datastore. The join tokens depend on it, even after a rebuild.
   */
  readonly made: number
  readonly genesis: Digest
  readonly self: DatastoreMember
  /** The datastore's members, in the order in which they joined. */
  readonly members: readonly DatastoreMember[]
  /** All servers, including this one. Every server's certificate must list them (`tls-san`). */
  readonly servers: readonly DatastoreMember[]
  /** The cluster's shared address, which the server certificates must also list. */
  readonly address?: string
  /** The SHA-256 of the server CA from `/cacerts`, which join tokens pin. */
  readonly clusterId: string | null
  /** Names of removed machines. Their Kubernetes Nodes are deleted, unless a current member has the same name. */
  readonly gone: readonly string[]
  readonly evict: readonly string[]
  /** The 32-byte secret from which the server token is derived. Null on agents. */
  readonly secret: Uint8Array | null
  /** The 32-byte secret from which the agent token is derived. Null until this node knows it. */
  readonly agentSecret: Uint8Array | null
  /** During a rotation, the secret that other nodes may be using. The host layer tries it if k3s rejects `secret`. */
  readonly otherSecret: Uint8Array | null
  readonly otherAgentSecret: Uint8Array | null
  /** Whether the host layer must replace the k3s tokens that were derived from `otherSecret` and `otherAgentSecret`. */
  readonly renews: boolean
  /**
   * The settings to run with. They list manifests only on servers, where {@link ManifestsOrder} says when to apply
   * them.
   */
  readonly settings: KubernetesSettings
  /** The settings revision. A change restarts k3s, unless both revisions are equivalent on this machine. */
  readonly revision: number
  /** The version to run, or null to run whichever binary is installed. */
  readonly version: string | null
  /**
   * The settings whose binary and images must be downloaded and verified in advance, while the old version still runs.
   * The node reports `prepared` when it has them. Any missing files of the current `settings` are fetched first.
   */
  readonly prepare: { readonly revision: number; readonly settings: KubernetesSettings }
  /** The name of a datastore snapshot that the host layer must take, unless it is already on this disk. */
  readonly snapshot: string | null
  /** When rebuilding the datastore: the local snapshot to restore, or null to use the existing data. */
  readonly source: string | null
  /** When restoring a backup (action `reset`): the digest of the decrypted backup file on this disk. */
  readonly backup?: Digest
}

export interface DistributionFacts {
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
  /** etcd's cluster ID, or the hash of k3s' server CA. */
  readonly clusterId: string | null
  readonly members: readonly { readonly name: string; readonly voter: boolean; readonly healthy: boolean }[]
  /** The Nodes that the API server lists. Empty on agents. */
  readonly nodes: readonly {
    readonly name: string
    readonly ready: boolean
    readonly version: string | null
  }[]
  /** The settings revision with which k3s last started, as recorded on disk. */
  readonly revision: number | null
  /** The settings revision whose files are on disk and verified. */
  readonly prepared: number | null
  readonly snapshot: string | null
  /** The last committed log index that this datastore member knows. Null if unknown, or while there is a quorum. */
  readonly logIndex: number | null
  readonly problems: readonly HostProblem[]
}

/** Tells the host layer which manifests k3s or k0s may apply on this machine (core/datastore/manifest-lease.ts). */
export interface ManifestsOrder {
  readonly kind: KubernetesKind
  readonly planned: readonly Manifest[]
  /** Whether this machine must fetch the manifests. Only servers do. */
  readonly isWanted: boolean
  /** The names of the manifests to apply. All other manifests are withdrawn. */
  readonly due: readonly string[]
  /**
   * Until when, on the monotonic clock, manifests may be applied or deleted. Null forbids both, because this server's
   * cluster state may be outdated.
   */
  readonly until: Millis | null
}

/** Tells the host layer whether to hold the cluster's shared IP address (core/shared-address/lease.ts). */
export interface AddressOrder {
  readonly number: number
  readonly address: string | null
  /**
   * Whether to configure the address, and until when on the monotonic clock. `as-is` leaves an address that the
   * previous daemon process configured in place until it expires.
   */
  readonly hold: { readonly until: Millis } | 'no' | 'as-is'
  /** No server has held the address recently, so any host that answers for it is outside the cluster. */
  readonly isNew: boolean
}

export interface AddressFacts {
  readonly address: string | null
  /** This machine is in the shared address's subnet, and no other host answers for the address. */
  readonly canHold: boolean
  readonly isSet: boolean
  /** The `number` of the last {@link AddressOrder} after which the address was no longer configured on this machine. */
  readonly done: number
  /** Set if the machine's own address in the shared address's subnet comes from DHCP. */
  readonly isLeased?: true
  readonly problems: readonly HostProblem[]
}

/** Tells the host layer which machines to mark as failed in Kubernetes (core/failover/lost-machines.ts). */
export interface FailoverOrder {
  readonly lost: readonly LostMachine[]
  /** The addresses of the other servers, used if the local Kubernetes API does not respond. */
  readonly otherServers: readonly string[]
  /** When this list of failed machines expires, on the monotonic clock. */
  readonly until: Millis
}

export interface LostMachine {
  readonly name: string
  readonly address: string
  /** The host name, which identifies the holder of a Kubernetes lease. Null if another server shares the name. */
  readonly hostName: string | null
}
