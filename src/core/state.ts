/** All that a node knows: plain data, in a defined order. */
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
import type { HardwareIds } from './membership/hardware-ids.ts'
import { hardwareIdsSchema } from './membership/hardware-ids.ts'
import type { SecretsState } from './membership/secrets.ts'
import type { MembershipState } from './membership/server-replacement.ts'
import type { SilenceState } from './membership/silence.ts'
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

/** Written whole, and fsynced before any message that depends on it is sent. */
export const durableSchema = z.strictObject({
  version: z.literal(1),
  /** Of the machine that this state was made on. */
  fingerprint: digestSchema.nullable(),
  /** Of that machine, too. At level 15 they are in a file beside the state. */
  hardware: hardwareIdsSchema.optional(),
  /** Own records' numbers are reserved up to here. */
  seq: countSchema,
  founding: z.strictObject({
    /** No second candidate gets a promised term (rule 2). */
    term: termSchema,
    candidate: nodeIdSchema.nullable(),
    accepted: proposalSchema.nullable(),
  }),
  genesis: certifiedGenesisSchema.nullable(),
  /** All after the first, in order, up to this node's own. */
  eras: z.array(generationSchema).max(GENERATIONS_MAX),
  /** Confirmed here, but not yet on all survivors. This node has left its own era (generations/enter-generation.ts). */
  consent: generationSchema.nullable(),
  /** An old copy of a disk: the node never votes again (recall.ts). */
  restored: z.boolean(),
  voting: z.strictObject({
    term: termSchema,
    vote: nodeIdSchema.nullable(),
    /** Signed by this voter, unless known to be certified. */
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
  /** From a server, sealed to this node's key. */
  agentSecret: z
    .strictObject({ era: digestSchema, generation: countSchema, sealed: bytesSchema(512) })
    .nullable(),
  /** The node never goes down for this act, even with permits. */
  declined: z.strictObject({ era: digestSchema, attempt: countSchema }).nullable(),
  /**
   * The last that used this disk. `unguarded`: plan index of a reboot without an act, until the history has
   * it.
   */
  boot: z
    .strictObject({ id: z.string().min(1).max(64), unguarded: countSchema.nullable() })
    .nullable()
    .default(null),
  /** Whether the last `run` act's command began, or never will. */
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

/** The level that a muster must know to read this state. */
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

/** Another slot runs in place of the machine's system, and no rollout is the reason. */
export interface StandIn {
  readonly code: 'boot.passive' | 'boot.recovery'
  readonly message: string
  readonly hint: string
}

/** Why a node neither founds, votes nor joins. It still reports. */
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

/** A new era starts empty (generations/fresh-state.ts). */
export interface StateOfGeneration {
  /** Of the era that `durable.certified` belongs to; null before the genesis. */
  root: GenerationRoot | null
  /** To make patches from; newest last. */
  formerPlans: readonly CertifiedPlan[]
  replication: ReplicationState
  heartbeats: HeartbeatState
  readonly recall: RecallState
  readonly eras: GenerationsState
  readonly admission: AdmissionState
  readonly acts: LockState
  /** Until the plan shows their result. */
  readonly proposals: Proposals
}

/** Lasts as long as the daemon runs; `StateOfGeneration` as long as the era. */
export interface NodeState extends StateOfGeneration {
  readonly id: NodeId
  readonly settings: Settings
  readonly session: string
  readonly version: string
  readonly fingerprint: Digest | null
  readonly signs: HardwareIds
  knownSigns: HardwareIds | null
  readonly boot: string | null
  /** Wall clock minus monotonic clock: for people only. */
  wallOffsetMs: number
  /** `draws` counts the secrets derived from it. */
  readonly entropy: Uint8Array
  draws: number
  /** Xorshift32: never for anything that is worth guessing. */
  jitter: number
  claim: Claim
  /** From the configuration. The claim also takes latency into account. */
  readonly preference: Claim['serverPreference']
  addresses: readonly string[]
  endpoints: readonly string[]
  /** To notice changed addresses cheaply. */
  places: string
  durable: Durable
  genesisId: Digest | null
  blocked: Blocked | null
  shutdown: ShutdownHold
  /** For the whole boot. */
  readonly standIn: StandIn | null
  /** Connected peers, and since when. */
  readonly links: Map<NodeId, Millis>
  latencies: ReadonlyMap<NodeId, number | null>
  /** Last message of any kind. */
  readonly heard: Map<NodeId, Millis>
  gossip: GossipState
  founding: BootstrapState
  /** The founders' format levels as stored on disk (consensus/level.ts). */
  founderLevels: ReadonlyMap<NodeId, number>
  readonly recover: RecoverState
  joining: JoiningState
  readonly membership: MembershipState
  readonly silence: SilenceState
  readonly commands: CommandState
  errand: GuardedCommandState
  readonly errands: GuardedCommandQueue
  readonly clones: CloneState
  readonly sharedProblems: SharedProblemsState
  readonly secrets: SecretsState
  /** A leader's timers. */
  readonly rollouts: Readonly<Record<RolloutKind, RolloutStepTimes>>
  /** A leader's. */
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
  /** The mesh was complete once in this run. From then on an unreachable peer is a problem, not a stage. */
  meshed: boolean
  startedAt: Millis
  /** With their inputs, so that only changes are ordered. */
  lastOrders: {
    meshBasis: readonly unknown[]
    mesh: string
    distributionBasis: readonly unknown[]
    distribution: string
    os: string
    errand: string
    shown: readonly unknown[]
    /** Revoked nodes. */
    shunned: string
    /** Era and generation of the network's secret. */
    network: string
  }
  problemsAt: Millis
  readonly since: SinceClock
}
