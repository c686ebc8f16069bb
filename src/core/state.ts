/** Defines a node's durable and in-memory state. It is plain data with a deterministic iteration order. */

import * as z from 'zod'
import { type Digest, type Millis, type NodeId, term } from './base/ids.ts'
import { levelOf, requiredFormatLevel } from './base/levels.ts'
import type { Explanation } from './base/problem.ts'
import {
  bytesSchema,
  type Claim,
  countSchema,
  digestSchema,
  nodeIdSchema,
  termSchema,
} from './base/record.ts'
import type { Settings } from './base/settings.ts'
import type { BootstrapState, JoiningState } from './bootstrap/state.ts'
import {
  type HeartbeatState,
  type ReplicationState,
  type StaleDiskCheckState,
  votingSchema,
} from './consensus/state.ts'
import type { FailoverState, RunningProbe } from './failover/state.ts'
import { GENERATIONS_MAX, generationSchema } from './generations/generation.ts'
import type { GenerationsState, RecoverState } from './generations/state.ts'
import type { CloneState, GossipState } from './gossip/state.ts'
import type { GuardedCommandQueue, GuardedCommandState } from './guarded-commands/state.ts'
import type { Manifest } from './kubernetes/settings.ts'
import type { LockState } from './locks/state.ts'
import { type HardwareIds, hardwareIdsSchema } from './membership/hardware-ids.ts'
import type { AdmissionState, DowntimeState, MembershipState, SecretsState } from './membership/state.ts'
import type { OsState } from './os/state.ts'
import type { Basis } from './plan/basis.ts'
import type { CommandChange } from './plan/change-schema.ts'
import type { CommandRequest } from './plan/commands.ts'
import { committedGenesisSchema } from './plan/genesis.ts'
import { type CommittedPlan, committedPlanSchema, type GenerationRoot } from './plan/plan.ts'
import type { RolloutKind } from './plan/rollout.ts'
import type {
  AddressSpec,
  ObservedAddressState,
  ObservedDistributionState,
  ObservedMeshState,
} from './plan/specs.ts'
import { type MessageOf, proposalSchema } from './protocol.ts'
import type { AppsWait, RolloutProgress, RolloutStepTimes } from './rollouts/state.ts'
import type { ServingState } from './serving/types.ts'
import type { ShutdownHold } from './shutdown/request.ts'
import type { SinceClock } from './status/since.ts'

/**
 * The state on disk. It is written in full, and fsynced before any message that depends on it is sent. The fields keep
 * their released names: `era` is a cluster generation ID, and `attempt` is the ID of a disruption lock.
 */
export const durableSchema = z.strictObject({
  version: z.literal(1),
  /** The hashed unique ID of the machine that created this state. */
  fingerprint: digestSchema.nullable(),
  /** This machine's hardware IDs, which reveal a moved or copied disk. Format level 15 keeps them in another file. */
  hardware: hardwareIdsSchema.optional(),
  /** The highest sequence number reserved for this node's gossip records. */
  seq: countSchema,
  /** This node's Paxos acceptor state during bootstrap. */
  founding: z.strictObject({
    /**
     * The highest Paxos round that this node has promised during bootstrap, always to one proposer only (rule 2 of
     * docs/protocol.md).
     */
    term: termSchema,
    candidate: nodeIdSchema.nullable(),
    accepted: proposalSchema.nullable(),
  }),
  genesis: committedGenesisSchema.nullable(),
  /** The cluster generations created by `muster recover`, from the oldest to the current one. */
  eras: z.array(generationSchema).max(GENERATIONS_MAX),
  /**
   * A recovery (`muster recover`) that was confirmed on this server, but not yet on all surviving servers. While it is
   * set, this server does not vote.
   */
  consent: generationSchema.nullable(),
  /** Whether this disk was found to be a stale copy. If so, the node no longer votes (stale-disk-check.ts). */
  restored: z.boolean(),
  voting: votingSchema,
  /** The latest committed plan, with the signatures that prove it. */
  certified: committedPlanSchema.nullable(),
  /** The agent secret received from a server, encrypted to this node's key. */
  agentSecret: z
    .strictObject({ era: digestSchema, generation: countSchema, sealed: bytesSchema(512) })
    .nullable(),
  /**
   * The last disruption lock that this node released unused. It is stored so that a late approval for that lock cannot
   * trigger a restart.
   */
  declined: z.strictObject({ era: digestSchema, attempt: countSchema }).nullable(),
  /**
   * The kernel's boot ID, used to detect reboots. After a reboot without the disruption lock, `unguarded` holds the
   * plan version at that time, until the cluster history has recorded the reboot.
   */
  boot: z
    .strictObject({ id: z.string().min(1).max(64), unguarded: countSchema.nullable() })
    .nullable()
    .default(null),
  /** Records whether the last `muster run` command was started (`began`) or permanently cancelled. */
  errand: z
    .strictObject({
      /** The ID of the cluster generation. */
      era: digestSchema,
      attempt: countSchema,
      began: z.boolean(),
      process: z.string().max(64),
      reboots: z.boolean(),
      boot: z.string().max(64).nullable(),
    })
    .nullable()
    .default(null),
})
export type Durable = z.infer<typeof durableSchema>

/** Returns the format level that a release must support to read this state. */
export const levelOfState = ({
  certified: committed,
  voting,
  eras: generations,
  consent,
  ...otherFields
}: Durable): number =>
  Math.max(
    requiredFormatLevel('state', otherFields),
    ...[committed, voting.accepted, consent?.start.base, ...generations.map(({ start }) => start.base)].map(
      (entry) => levelOf(entry?.plan),
    ),
  )

export const freshDurable = (fingerprint: Digest | null): Durable => ({
  version: 1,
  fingerprint,
  seq: 0,
  founding: { term: term(0), candidate: null, accepted: null },
  genesis: null,
  eras: [],
  consent: null,
  restored: false,
  voting: { term: term(0), vote: null, accepted: null },
  certified: null,
  agentSecret: null,
  declined: null,
  boot: null,
  errand: null,
})

/** Reports that the machine booted its previous OS image or its recovery OS, although no rollout asked for that. */
export interface FallbackBoot extends Explanation {
  readonly code: 'boot.passive' | 'boot.recovery'
}

/** The reason why a node may not bootstrap, vote or join. A blocked node still reports its status. */
export interface Blocked extends Explanation {
  readonly code:
    | 'boot.recovery'
    | 'state.damaged'
    | 'state.other-machine'
    | 'state.ephemeral'
    | 'state.restored'
    | 'node.cloned'
    | 'node.removed'
    | 'node.revoked'
    | 'plan.conflict'
    | 'era.leaving'
}

/** The in-memory state that is reset for each new cluster generation (generations/fresh-state.ts). */
export interface StateOfGeneration {
  /** The ID and first plan of the current cluster generation, or null if the node has no cluster yet. */
  root: GenerationRoot | null
  /** Recent versions of the cluster state, oldest first, from which diffs for lagging peers are computed. */
  formerPlans: readonly CommittedPlan[]
  replication: ReplicationState
  heartbeats: HeartbeatState
  readonly staleDiskCheck: StaleDiskCheckState
  readonly generations: GenerationsState
  readonly admission: AdmissionState
  readonly locks: LockState
  /** The commands that this leader has proposed, and whose result is not in the plan yet. */
  readonly proposals: CommandProposals
}

/** A node's complete in-memory state. The inherited fields are reset for each new cluster generation. */
export interface NodeState extends StateOfGeneration {
  readonly id: NodeId
  readonly settings: Settings
  /** A random ID of this daemon process. */
  readonly session: string
  readonly version: string
  readonly architecture: string | null
  readonly fingerprint: Digest | null
  readonly hardwareIds: HardwareIds
  storedHardwareIds: HardwareIds | null
  /** The kernel's boot ID, or null if it is unknown. */
  readonly boot: string | null
  /** The wall clock minus the monotonic clock, for converting times to timestamps. */
  wallOffsetMs: number
  /** The random seed from which secrets are derived, together with the counter below. */
  readonly entropy: Uint8Array
  derivedSecretCount: number
  /** The xorshift32 state for timer jitter. It is predictable, so never use it for secrets. */
  jitter: number
  /** What this node publishes about itself in its gossip record, such as its name. */
  claim: Claim
  /** Whether this machine is configured to prefer or avoid the server role, before any adjustment for high latency. */
  readonly preference: Claim['serverPreference']
  addresses: readonly string[]
  endpoints: readonly string[]
  /** This node's libp2p addresses and WireGuard endpoints joined into one string, to detect changes cheaply. */
  addressesText: string
  durable: Durable
  genesisId: Digest | null
  blocked: Blocked | null
  shutdown: ShutdownHold
  /** Set if the machine booted its previous OS image or its recovery OS. The value is fixed until the next boot. */
  readonly fallbackBoot: FallbackBoot | null
  /** The connected peers, with the time when each one connected. */
  readonly links: Map<NodeId, Millis>
  latencies: ReadonlyMap<NodeId, number | null>
  /** When each peer last sent a message of any kind. */
  readonly lastSeen: Map<NodeId, Millis>
  gossip: GossipState
  /** The state of the protocol that bootstraps a new cluster. */
  bootstrap: BootstrapState
  readonly recover: RecoverState
  joining: JoiningState
  readonly membership: MembershipState
  readonly downtime: DowntimeState
  /** The machines that are not ready yet after a datastore restore, and until when the status waits for each. */
  readonly restoring: Map<NodeId, Millis>
  readonly commands: CommandState
  guardedCommand: GuardedCommandState
  readonly lockQueue: GuardedCommandQueue
  readonly clones: CloneState
  readonly sharedProblems: SharedProblemsState
  readonly secrets: SecretsState
  /** Leader only: the timers of each kind of rollout. */
  readonly rollouts: Readonly<Record<RolloutKind, RolloutStepTimes>>
  /** Leader only: the pending change of etcd's heartbeat interval, and since when it has been needed. */
  heartbeatChange: { readonly heartbeatMs: number; readonly problemSince: Millis } | null
  readonly os: OsState
  readonly serving: ServingState
  readonly address: AddressState
  readonly manifests: ManifestState
  readonly failover: FailoverState
  probing: RunningProbe | null
  readonly appsWaits: Map<RolloutKind, AppsWait>
  /** Leader only: how long each running rollout has made no progress. */
  rolloutProgress: RolloutProgress | null
  /** Whether one of this machine's downloads is advancing. */
  isDownloading: boolean
  mesh: ObservedMeshState
  distribution: ObservedDistributionState
  meshUpAt: Millis | null
  /** Whether the initial mesh setup has finished. After that, an unreachable peer is reported as a problem. */
  meshed: boolean
  startedAt: Millis
  /** The configuration last requested for the mesh, Kubernetes and the OS. It is kept so that only changes are sent. */
  lastSpecs: {
    meshBasis: readonly unknown[]
    mesh: string
    distributionBasis: readonly unknown[]
    distribution: string
    /** The settings revision that was requested with a permit. It is null once this node has released the lock. */
    permittedRevision: number | null
    os: string
    guardedCommand: string
    /** The values from which this node's gossip record was last built. */
    recordInputs: readonly unknown[]
    /** The comma-separated IDs of the revoked nodes that the host layer blocks. */
    blockedPeers: string
    /** Identifies the last network token rotation that this daemon applied, so that it is not applied twice. */
    network: string
  }
  nextProblemCheckAt: Millis
  readonly problemSince: SinceClock
}

export interface PendingCommand {
  readonly request: string
  /** The command that the operator requested. */
  readonly ordered: CommandRequest
  readonly basis: Basis | undefined
  readonly until: Millis
  nextSendAt: Millis
  /** The node that the command was last sent to. If the leader changes, the command is resent immediately. */
  sentTo: NodeId | null
}

export interface CommandState {
  /** The number of commands received since the daemon started. It makes command IDs unique. */
  receivedCount: number
  readonly waiting: Map<Digest, PendingCommand>
  /** The round-robin index of the server that an agent asks while it knows no leader. */
  serverCursor: number
}

export type CommandProposals = Map<
  Digest,
  {
    readonly what: CommandChange
    /** The part of the plan that the operator saw when issuing the command, which must not have changed since. */
    readonly basis: Basis | undefined
    /** The message with which the command is answered once it is committed. */
    readonly done: string
    to: NodeId
    readonly term: number
  }
>

export interface ManifestLease {
  /** Since when this server has continuously held the lease that allows it to apply manifests. */
  readonly since: Millis
  renewedAt: Millis
  /** The Kubernetes manifests to apply, each with the time and plan version at which this server first saw it. */
  seen: readonly (Manifest & { readonly at: Millis; readonly index: number; isDue: boolean })[]
  /** The plan's manifest list when it was last processed. It is kept to detect changes. */
  planned: readonly Manifest[] | undefined
}

export interface ManifestState {
  lease: ManifestLease | null
  /** The state that was last sent to the manifest reconciler. It is kept so that only changes are sent. */
  lastSpecInputs: readonly unknown[]
  lastSpecUntil: Millis
}

export type Fitness = MessageOf<'address.ask'>['fitness']

interface AddressPromise {
  readonly to: NodeId
  readonly until: Millis
  readonly session: string
  readonly requestedAt: number
  readonly fitness: Fitness
  /** When the server for which the virtual IP is reserved first reported its current health (`fitness`). */
  readonly since: Millis
}

export interface AddressState {
  observed: ObservedAddressState | null
  /** The server to which this voter last granted the lease. */
  promise: AddressPromise | null
  /** Identifies the current voter set: the cluster generation, followed by the IDs of the voters. */
  voters: readonly string[]
  votersSince: Millis
  /** The servers that granted this node the lease on the virtual IP, each with the time when it was last requested. */
  readonly granted: Map<NodeId, Millis>
  /** The voters that answered the last request with `taken`. */
  readonly takenBy: Set<NodeId>
  /** When this node's lease on the virtual IP ends, or null if it has no lease. */
  heldUntil: Millis | null
  /** When this node last requested the lease on the virtual IP. */
  requestedAt: Millis
  requestedFitness: Fitness
  /** Answers to requests that were sent up to this time are ignored, because their grants were given back. */
  ignoreAnswersUpTo: Millis
  /** The earliest time at which this server may try again to acquire the virtual IP. It does not delay renewals. */
  nextRequestAt: Millis
  /**
   * The sequence number of the pending request to remove the virtual IP from this machine, or null if there is none.
   */
  dropping: number | null
  /** When Kubernetes or etcd on this machine was last healthy. */
  lastHealthyAt: Millis | null
  /** Whether the daemon is stopping. */
  isLeaving: boolean
  /** Whether this machine is being drained before its removal, demotion or reset. */
  isDraining: boolean
  /** The wall clock minus the monotonic clock at the last lease request. A jump in this offset reveals a suspend. */
  wallOffsetMs: number
  /** The server that last held the virtual IP, or null once that server has released it. */
  holder: { readonly id: NodeId; readonly at: Millis } | null
  /** When any server of this cluster last held the currently configured virtual IP. */
  heldAt: Millis | null
  spec: AddressSpec
}

export type SharedProblem = NonNullable<MessageOf<'trouble'>['problem']>

export interface SharedProblemsState {
  readonly byPeer: Map<
    NodeId,
    { readonly problem: SharedProblem; readonly inRecovery: boolean; readonly at: Millis }
  >
  /** The problem last sent to the peers, as JSON. Empty if there was no problem. */
  lastSent: string
  resendAt: Millis
}
