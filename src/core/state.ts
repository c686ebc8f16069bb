/** Defines a node's durable and in-memory state. It is plain data with a deterministic iteration order. */
import * as z from 'zod'
import { type Digest, type Millis, type NodeId, term } from './base/ids.ts'
import { levelNeeded, levelOf } from './base/levels.ts'
import {
  bytesSchema,
  type Claim,
  countSchema,
  digestSchema,
  nodeIdSchema,
  termSchema,
} from './base/record.ts'
import type { Settings } from './base/settings.ts'
import type { BootstrapState } from './bootstrap/bootstrap.ts'
import type { JoiningState } from './bootstrap/joining.ts'
import type { CommandState, Proposals } from './command-routing.ts'
import type { HeartbeatState } from './consensus/heartbeats.ts'
import type { RecallState } from './consensus/recall.ts'
import type { ReplicationState } from './consensus/roles.ts'
import type { ManifestState } from './datastore/manifest-lease.ts'
import type { FailoverState } from './failover/lost-machines.ts'
import type { Probing } from './failover/witness.ts'
import { GENERATIONS_MAX, generationSchema } from './generations/generation.ts'
import type { GenerationsState } from './generations/generations.ts'
import type { RecoverState } from './generations/recover.ts'
import type { CloneState } from './gossip/clones.ts'
import type { GossipState } from './gossip/gossip.ts'
import type { GuardedCommandState } from './guarded-commands/phase.ts'
import type { GuardedCommandQueue } from './guarded-commands/queue.ts'
import type { LockState } from './locks/permits.ts'
import type { AdmissionState } from './membership/admission.ts'
import type { DowntimeState } from './membership/downtime.ts'
import type { HardwareIds } from './membership/hardware-ids.ts'
import { hardwareIdsSchema } from './membership/hardware-ids.ts'
import type { SecretsState } from './membership/secrets.ts'
import type { MembershipState } from './membership/server-replacement.ts'
import type { OsState } from './os/os-phase.ts'
import { causeSchema } from './plan/causes.ts'
import { certifiedGenesisSchema } from './plan/genesis.ts'
import type { DistributionFacts, MeshFacts } from './plan/orders.ts'
import { type CertifiedPlan, certifiedPlanSchema, type GenerationRoot, planSchema } from './plan/plan.ts'
import type { RolloutKind } from './plan/rollout.ts'
import { proposalSchema } from './protocol.ts'
import type { AppsWait } from './rollouts/apps-wait.ts'
import type { RolloutStepTimes } from './rollouts/rollout-steps.ts'
import type { ServingState } from './serving/state.ts'
import type { AddressState } from './shared-address/lease.ts'
import type { ShutdownHold } from './shutdown/order.ts'
import type { SharedProblemsState } from './status/shared-problems.ts'
import type { SinceClock } from './status/since.ts'

/** The state on disk. It is written in full, and fsynced before any message that depends on it is sent. */
export const durableSchema = z.strictObject({
  version: z.literal(1),
  /** The hashed unique ID of the machine that created this state. */
  fingerprint: digestSchema.nullable(),
  /** This machine's hardware IDs, which reveal a moved or copied disk. Format level 15 keeps them in another file. */
  hardware: hardwareIdsSchema.optional(),
  /** The highest sequence number reserved for this node's gossip records. */
  seq: countSchema,
  founding: z.strictObject({
    /**
     * The highest Paxos round that this node has promised during bootstrap, always to one proposer only (rule 2 of
     * docs/protocol.md).
     */
    term: termSchema,
    candidate: nodeIdSchema.nullable(),
    accepted: proposalSchema.nullable(),
  }),
  genesis: certifiedGenesisSchema.nullable(),
  /** The cluster generations created by `muster recover`, from the oldest to the current one. */
  eras: z.array(generationSchema).max(GENERATIONS_MAX),
  /**
   * A recovery (`muster recover`) that was confirmed on this server, but not yet on all surviving servers. While it is
   * set, this server does not vote.
   */
  consent: generationSchema.nullable(),
  /** Whether this disk was found to be a stale copy. If so, the node no longer votes (recall.ts). */
  restored: z.boolean(),
  voting: z.strictObject({
    term: termSchema,
    vote: nodeIdSchema.nullable(),
    /** The latest entry that this voter has signed, or null once the entry is known to be committed. */
    accepted: z
      .strictObject({
        term: termSchema,
        index: countSchema,
        base: digestSchema,
        plan: planSchema,
        causes: z.array(causeSchema),
      })
      .nullable(),
  }),
  certified: certifiedPlanSchema.nullable(),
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
export type PlanEntry = NonNullable<Durable['voting']['accepted']>

/** Returns the format level that a release must support to read this state. */
export const levelOfState = ({ certified, voting, eras, consent, ...rest }: Durable): number =>
  Math.max(
    levelNeeded('state', rest),
    ...[certified, voting.accepted, consent?.start.base, ...eras.map(({ start }) => start.base)].map(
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
export interface StandIn {
  readonly code: 'boot.passive' | 'boot.recovery'
  readonly message: string
  readonly hint: string
}

/** The reason why a node may not bootstrap, vote or join. A blocked node still reports its status. */
export interface Blocked {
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
  readonly message: string
  readonly hint: string
}

/** The in-memory state that is reset for each new cluster generation (generations/fresh-state.ts). */
export interface StateOfGeneration {
  /** The ID and first plan of the current cluster generation, or null if the node has no cluster yet. */
  root: GenerationRoot | null
  /** Recent versions of the cluster state, oldest first, from which diffs for lagging peers are computed. */
  formerPlans: readonly CertifiedPlan[]
  replication: ReplicationState
  heartbeats: HeartbeatState
  readonly recall: RecallState
  readonly eras: GenerationsState
  readonly admission: AdmissionState
  readonly acts: LockState
  /** The commands that this leader has proposed, and whose result is not in the plan yet. */
  readonly proposals: Proposals
}

/** A node's complete in-memory state. The inherited fields are reset for each new cluster generation. */
export interface NodeState extends StateOfGeneration {
  readonly id: NodeId
  readonly settings: Settings
  readonly session: string
  readonly version: string
  readonly fingerprint: Digest | null
  readonly signs: HardwareIds
  knownSigns: HardwareIds | null
  readonly boot: string | null
  /** The wall clock minus the monotonic clock, for converting times to timestamps. */
  wallOffsetMs: number
  /** The random seed from which secrets are derived. `draws` counts the derived secrets. */
  readonly entropy: Uint8Array
  draws: number
  /** The xorshift32 state for timer jitter. It is predictable, so never use it for secrets. */
  jitter: number
  claim: Claim
  /** Whether this machine is configured to prefer or avoid the server role, before any adjustment for high latency. */
  readonly preference: Claim['serverPreference']
  addresses: readonly string[]
  endpoints: readonly string[]
  /** This node's libp2p addresses and WireGuard endpoints joined into one string, to detect changes cheaply. */
  places: string
  durable: Durable
  genesisId: Digest | null
  blocked: Blocked | null
  shutdown: ShutdownHold
  /** Set if the machine booted its previous OS image or its recovery OS. The value is fixed until the next boot. */
  readonly standIn: StandIn | null
  /** The connected peers, with the time when each one connected. */
  readonly links: Map<NodeId, Millis>
  latencies: ReadonlyMap<NodeId, number | null>
  /** When each peer last sent a message of any kind. */
  readonly heard: Map<NodeId, Millis>
  gossip: GossipState
  founding: BootstrapState
  /** The format level that each initial member of the cluster supports, as stored on disk (consensus/level.ts). */
  bootstrapLevels: ReadonlyMap<NodeId, number>
  readonly recover: RecoverState
  joining: JoiningState
  readonly membership: MembershipState
  readonly downtime: DowntimeState
  /** The machines that are not ready yet after a datastore restore, and until when the status waits for each. */
  readonly restoring: Map<NodeId, Millis>
  readonly commands: CommandState
  errand: GuardedCommandState
  readonly lockQueue: GuardedCommandQueue
  readonly clones: CloneState
  readonly sharedProblems: SharedProblemsState
  readonly secrets: SecretsState
  /** Leader only: the timers of each kind of rollout. */
  readonly rollouts: Readonly<Record<RolloutKind, RolloutStepTimes>>
  /** Leader only: the pending change of etcd's heartbeat interval, and since when it has been needed. */
  heartbeatChange: { readonly heartbeatMs: number; readonly since: Millis } | null
  readonly os: OsState
  readonly serving: ServingState
  readonly address: AddressState
  readonly manifests: ManifestState
  readonly failover: FailoverState
  probing: Probing | null
  readonly appsWaits: Map<RolloutKind, AppsWait>
  mesh: MeshFacts
  distribution: DistributionFacts
  meshUpAt: Millis | null
  /** Whether the initial mesh setup has finished. After that, an unreachable peer is reported as a problem. */
  meshed: boolean
  startedAt: Millis
  /** The configuration last requested for the mesh, Kubernetes and the OS. It is kept so that only changes are sent. */
  lastOrders: {
    meshBasis: readonly unknown[]
    mesh: string
    distributionBasis: readonly unknown[]
    distribution: string
    os: string
    errand: string
    shown: readonly unknown[]
    /** The comma-separated IDs of the revoked nodes that the host layer blocks. */
    shunned: string
    /** Identifies the last network token rotation that this daemon applied, so that it is not applied twice. */
    network: string
  }
  problemsAt: Millis
  readonly since: SinceClock
}
