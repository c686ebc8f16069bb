/** An order is the whole wanted state, and idempotent. */
import type { Digest, Millis, NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import type { KubernetesKind, VpnMode } from '../base/settings.ts'
import type { KubernetesSettings, Manifest } from '../kubernetes/settings.ts'

export interface MeshPeer {
  readonly id: NodeId
  readonly name: string
  readonly address: string
  /** 32 bytes. */
  readonly wireguardKey: Uint8Array
  /** Most promising first. */
  readonly endpoints: readonly string[]
  readonly session: string | null
}

export interface MeshOrder {
  readonly mode: VpnMode
  /** With mode none the LAN address. */
  readonly address: string
  readonly cidr: string
  readonly network: string
  /** Null once this node has left. */
  readonly name: string | null
  readonly peers: readonly MeshPeer[]
}

export type PathKind = 'direct' | 'relayed' | 'none'

export const RENDEZVOUS = 'rendezvous'

export interface RelayFacts {
  /** Null if the two machines have a TCP connection of their own. */
  readonly via: NodeId | typeof RENDEZVOUS | null
  readonly udp?: boolean
  readonly rttMs: number | null
  /**
   * Of the last hole punching. `blocked`: no UDP arrives. `routers`: the same, though both ends can send UDP
   * to the relay. `one-way`: packets arrive on one side. `rendezvous`: the relay passes no UDP, and so cannot
   * tell. `ip-version`: one has only IPv4, the other only IPv6.
   */
  readonly obstacle: 'blocked' | 'ip-version' | 'routers' | 'rendezvous' | 'one-way' | 'symmetric-nat' | null
}

export interface MeshFacts {
  /** Always true with mode none. */
  readonly up: boolean
  readonly peers: readonly {
    readonly id: NodeId
    readonly path: PathKind
    /** At least 1. */
    readonly rttMs?: number | null
    readonly relay?: RelayFacts
  }[]
  readonly problems: readonly HostProblem[]
}

export interface DatastoreMember {
  readonly id: NodeId
  /** The etcd member's name is this, or begins with it. */
  readonly name: string
  readonly address: string
}

export type DistributionOrder =
  | { readonly kind: 'none' }
  | {
      readonly kind: 'etcd'
      /**
       * initialise: once for this epoch, and only without other data. join: through `members`, first as a
       * learner. run: never create, never join. reset: become the only member, with this disk's data, which
       * then is of this epoch. stop: removed, or no server.
       */
      readonly action: 'initialise' | 'join' | 'run' | 'reset' | 'stop'
      /** From 1. The data is marked with it, and with `genesis`. */
      readonly epoch: number
      /** The epoch that made the datastore. No reset uses older data. */
      readonly made: number
      readonly genesis: Digest
      readonly self: DatastoreMember
      readonly members: readonly DatastoreMember[]
      readonly clusterId: string | null
      /** To remove from the datastore, voters too. Only the leader gets this. */
      readonly gone: readonly string[]
      /** Learners left over from an aborted join. */
      readonly evict: readonly string[]
      /** 32 bytes; the cluster's CA is derived from it. */
      readonly secret: Uint8Array
      /** As for Kubernetes. */
      readonly backup?: Digest
      /** If the servers are far apart; from etcd's next start on. */
      readonly heartbeatMs?: number
    }
  | KubernetesOrder<'k3s'>
  | KubernetesOrder<'k0s'>

export interface KubernetesOrder<Kind extends KubernetesKind = KubernetesKind> {
  readonly kind: Kind
  readonly role: 'server' | 'agent'
  /** As for etcd. An agent gets only `run`, once there is a datastore, or `stop`. */
  readonly action: 'initialise' | 'join' | 'run' | 'reset' | 'stop'
  readonly epoch: number
  /** A datastore keeps the tokens of the epoch that made it. */
  readonly made: number
  readonly genesis: Digest
  readonly self: DatastoreMember
  /** In the order in which they joined. */
  readonly members: readonly DatastoreMember[]
  /** With this one. Every server's certificate must name them (`tls-san`). */
  readonly servers: readonly DatastoreMember[]
  /** Certificates must name it, too. */
  readonly address?: string
  /** SHA-256 of the server CA from `/cacerts`: tokens pin it. */
  readonly clusterId: string | null
  /** Their Node in Kubernetes is deleted, unless a member has the name. */
  readonly gone: readonly string[]
  readonly evict: readonly string[]
  /** 32 bytes, for server tokens per epoch; null on agents. */
  readonly secret: Uint8Array | null
  /** 32 bytes, for the agent token; null until known. */
  readonly agentSecret: Uint8Array | null
  /** During a rotation: what other nodes may use. The host tries it if k3s refuses `secret`. */
  readonly otherSecret: Uint8Array | null
  readonly otherAgentSecret: Uint8Array | null
  /** Replace k3s' tokens from the other secrets. */
  readonly renews: boolean
  /** Here and in `prepare` the manifests are the plan's, and none on an agent. {@link ManifestsOrder} places them. */
  readonly settings: KubernetesSettings
  /** If k3s runs with another it is restarted, unless both mean the same here. */
  readonly revision: number
  /** Null: whatever binary there is. */
  readonly version: string | null
  /**
   * What this node gets next, or has. It is downloaded and verified while the old runs on: no node starts,
   * joins or changes before its facts say `prepared`. Missing files of the current `settings`, as on an agent
   * that came during a rollout, come first.
   */
  readonly prepare: { readonly revision: number; readonly settings: KubernetesSettings }
  /** Must exist on this disk. */
  readonly snapshot: string | null
  /** For a reset: the snapshot on this disk; null: use the data. */
  readonly source: string | null
  /** For a reset: the decrypted backup on this disk. */
  readonly backup?: Digest
}

export interface DistributionFacts {
  readonly version: string | null
  readonly dataPresent: boolean
  /** A datastore can run from it. */
  readonly dataBegun: boolean
  readonly dataEpoch: number | null
  readonly dataGenesis: Digest | null
  readonly running: boolean
  /** It answers and has a leader, and this member is a voter. */
  readonly healthy: boolean
  /** Also true with an external datastore. */
  readonly voter: boolean
  /** No leader, or not running. Absent if unknown. */
  readonly leaderless?: true
  /** For k3s also the API server, and this machine's Node. */
  readonly ready: boolean
  /** etcd's cluster ID, or the hash of k3s' server CA. */
  readonly clusterId: string | null
  readonly members: readonly { readonly name: string; readonly voter: boolean; readonly healthy: boolean }[]
  /** The API server's list; empty on agents. */
  readonly nodes: readonly {
    readonly name: string
    readonly ready: boolean
    readonly version: string | null
  }[]
  /** Of k3s' last start, from the disk. */
  readonly revision: number | null
  /** Revision whose files are on disk and verified. */
  readonly prepared: number | null
  readonly snapshot: string | null
  /** Last committed entry that this member knows; null also while there is a quorum. */
  readonly logIndex: number | null
  readonly problems: readonly HostProblem[]
}

/** Which manifests k3s or k0s may see here (core/datastore/manifest-lease.ts). */
export interface ManifestsOrder {
  readonly kind: KubernetesKind
  readonly planned: readonly Manifest[]
  /** Only servers fetch them. */
  readonly isWanted: boolean
  /** By name. All others are withdrawn. */
  readonly due: readonly string[]
  /** By the core's clock. Null while a newer plan may exist: then nothing is due, and nothing may be deleted. */
  readonly until: Millis | null
}

/** The shared address (core/shared-address/lease.ts). */
export interface AddressOrder {
  readonly number: number
  readonly address: string | null
  /** `until`: by the core's clock. `as-is`: what an earlier run left, while that is valid. */
  readonly hold: { readonly until: Millis } | 'no' | 'as-is'
  /** No server had it lately: whoever answers for it is a stranger. */
  readonly isNew: boolean
}

export interface AddressFacts {
  readonly address: string | null
  /** In the address' network, and nobody else answers for it. */
  readonly canHold: boolean
  readonly isSet: boolean
  /** Last order after which the address was dropped. */
  readonly done: number
  /** The machine's own address there is from DHCP. */
  readonly isLeased?: true
  readonly problems: readonly HostProblem[]
}

/** Whom Kubernetes is to give up (core/failover/lost-machines.ts). */
export interface FailoverOrder {
  readonly lost: readonly LostMachine[]
  /** Their addresses, in case this machine's own Kubernetes does not answer. */
  readonly otherServers: readonly string[]
  /** By the core's clock. */
  readonly until: Millis
}

export interface LostMachine {
  readonly name: string
  readonly address: string
  /** Kubernetes' leases name their holder by it. Null if another server has the same. */
  readonly hostName: string | null
}
