/**
 * Defines all messages between nodes, under their released names (`era` is a cluster generation ID, and `act` is the
 * disruption lock). Schemas check only the shape. The Noise connection authenticates the sender, so data is signed only
 * if a third party must verify it.
 *
 * Unknown keys are dropped, so later releases can add keys. Signed or hashed data is parsed strictly, and changes only
 * with the format level (base/levels.ts).
 *
 * Other released names: `attempt` is the ID of a disruption lock, `certified` is a committed value with the signatures
 * that prove it, and `genesis` is the initial cluster state or its digest.
 */

import * as z from 'zod'
import { decode, encode } from './base/codec.ts'
import {
  BOOTSTRAP_MEMBERS_MAX,
  bytesSchema,
  claimSchema,
  countSchema,
  digestSchema,
  expectSchema,
  nodeIdSchema,
  signatureSchema,
  signedRecordSchema,
  termSchema,
} from './base/record.ts'
import {
  CHANGES_PER_ENTRY_MAX,
  PROBED_MACHINES_MAX,
  RECORD_BUCKETS,
  RECORDS_MAX,
  RECORDS_PER_MESSAGE,
} from './base/timing.ts'
import { generationSchema } from './generations/generation.ts'
import { basisSchema } from './plan/basis.ts'
import {
  declineSchema,
  guardedCommandResultSchema,
  lockOutcomeSchema,
  planChangeSchema,
} from './plan/change-schema.ts'
import { commandRequestSchema } from './plan/commands.ts'
import {
  acceptanceSchema,
  committedGenesisSchema,
  GENESIS_ROUNDS_MAX,
  genesisSchema,
} from './plan/genesis.ts'
import { osReportSchema } from './plan/os.ts'
import { planPatchSchema } from './plan/patch.ts'
import { committedPlanSchema, planSignatureSchema, selfExecutedLockKindSchema } from './plan/plan.ts'
import { stageSchema, unreadySchema } from './plan/vocabulary.ts'
import { excusedAppsSchema } from './rollouts/excused-apps.ts'
import { idleRolloutSchema } from './rollouts/stall.ts'
import { servingReportSchema } from './serving/types.ts'

/** A node's signed Paxos promise during bootstrap. `term` is the round, and `candidate` is the proposer. */
export const promiseSchema = z.strictObject({
  node: nodeIdSchema,
  term: termSchema,
  candidate: nodeIdSchema,
  expect: expectSchema,
  accepted: z.strictObject({ term: termSchema, genesis: digestSchema }).nullable(),
  claim: claimSchema,
  signature: signatureSchema,
})
export type BootstrapPromise = z.infer<typeof promiseSchema>

/** One Paxos round of a proposal for a new cluster, with the promises that authorised the round. */
export const layerSchema = z.strictObject({
  term: termSchema,
  candidate: nodeIdSchema,
  promises: z.array(promiseSchema).min(1).max(BOOTSTRAP_MEMBERS_MAX),
  signature: signatureSchema,
})
export type ProposalLayer = z.infer<typeof layerSchema>

/**
 * A proposed initial cluster state, with the signed promises of each Paxos round (`layers`). The promises prove that
 * the first round was free to choose any state, and that each later round had to propose the same state again.
 */
export const proposalSchema = z.strictObject({
  genesis: genesisSchema,
  layers: z.array(layerSchema).min(1).max(GENESIS_ROUNDS_MAX),
})
export type Proposal = z.infer<typeof proposalSchema>

const BOOTSTRAP_REFUSAL_REASONS = [
  'term',
  'term-jump',
  'expect',
  'formed',
  'datastore',
  'pinned',
  'blocked',
  'not-founder',
  'invalid',
] as const

const generationTagSchema = z.string().length(8)

/** The part of a node's OS status that the leader passes on to all members. */
const osSummarySchema = osReportSchema.pick({
  slot: true,
  version: true,
  digest: true,
  staged: true,
  fetched: true,
  open: true,
  localTime: true,
  trial: true,
  problem: true,
  levels: true,
})
export type OsSummary = z.infer<typeof osSummarySchema>

const nodeViewSchema = z.object({
  id: nodeIdSchema,
  alive: z.boolean(),
  stage: stageSchema,
  unready: unreadySchema,
  os: osSummarySchema.nullable(),
  serving: servingReportSchema.optional(),
  slotless: z.boolean(),
  /** The version of k3s or k0s that the node runs. */
  distributionVersion: z.string().max(64).optional(),
})
export type NodeView = z.infer<typeof nodeViewSchema>

const datastoreViewSchema = z.object({
  version: z.string().max(64).nullable(),
  healthy: z.boolean(),
  members: z.array(z.object({ name: z.string().max(63), voter: z.boolean(), healthy: z.boolean() })).max(16),
})
export type DatastoreView = z.infer<typeof datastoreViewSchema>

/** The status that a node reports to the leader in its heartbeats. */
const nodeReportSchema = z.object({
  stage: stageSchema,
  unready: unreadySchema,
  mesh: z.boolean(),
  /** The node's CPU architecture, such as amd64. */
  architecture: z.string().max(32).optional(),
  /** The state of the node's datastore member. `damaged` means that it crashes at every start. */
  datastore: datastoreViewSchema.extend({ damaged: z.literal(true).optional() }).nullable(),
  distribution: z
    .object({
      version: z.string().max(64).nullable(),
      revision: countSchema.nullable(),
      prepared: countSchema.nullable(),
      ready: z.boolean(),
      problem: z.string().max(400).nullable(),
    })
    .nullable(),
  /** Set while one of the node's downloads is advancing. */
  downloading: z.literal(true).optional(),
  /** The signed result of the node's work under the disruption lock. It is resent until the plan records it. */
  outcome: lockOutcomeSchema.nullable(),
  decline: declineSchema.nullable(),
  os: osReportSchema.nullable(),
  /** Whether the node lacks A/B slots. OS image rollouts do not wait for such a node. */
  slotless: z.boolean(),
  /** The signed result of the node's `muster run` command. */
  ran: guardedCommandResultSchema.nullable(),
  serving: servingReportSchema.optional(),
  /**
   * Set if the node rebooted without the disruption lock: the index of the cluster state at that time. It is sent until
   * the cluster history records the reboot.
   */
  unguarded: countSchema.nullable(),
  /** The round-trip times from this node to high-latency servers, which determine etcd's heartbeat interval. */
  far: z
    .array(z.object({ id: nodeIdSchema, ms: countSchema }))
    .max(8)
    .optional(),
})
export type NodeStatusReport = z.infer<typeof nodeReportSchema>

/** The leader's view of the cluster, either complete or as the changes since the receiver's version. */
const leaderViewSchema = z.object({
  version: countSchema,
  /** True if `nodes` lists all members, false if only the changed ones. A new leader first sends the full list. */
  whole: z.boolean(),
  nodes: z.array(nodeViewSchema).max(RECORDS_MAX),
  datastore: datastoreViewSchema.nullable(),
  /** The more urgent operation that is delaying an OS rollout, as text for the status. */
  ahead: z.string().max(160).optional(),
  /** The apps that must be ready again before a rollout continues with the next machine, as text for the status. */
  apps: z.string().max(400).optional(),
  /** The unready apps that rollouts do not wait for. They are shared so that the next leader knows them. */
  excused: z.array(excusedAppsSchema).max(8).optional(),
  /** The running rollouts that have made no progress for a minute or longer. */
  idle: z.array(idleRolloutSchema).max(8).optional(),
  /** The server that holds the cluster's virtual IP. */
  holder: nodeIdSchema.optional(),
})
export type LeaderView = z.infer<typeof leaderViewSchema>

const bucketIndexSchema = z
  .number()
  .int()
  .min(0)
  .max(RECORD_BUCKETS - 1)

export const messageSchema = z.discriminatedUnion('kind', [
  // Gossip (gossip.ts)
  z.object({
    kind: z.literal('digest'),
    records: z.string().length(16),
    genesis: digestSchema.nullable(),
    plan: z.object({ term: termSchema, index: countSchema }).nullable(),
    /**
     * The sender's cluster generation ID, which changes with each `muster recover`. Null if there has been no recovery.
     */
    era: digestSchema.nullable(),
    pull: z.boolean(),
  }),
  z.object({
    kind: z.literal('inventory'),
    seqs: z.array(z.tuple([nodeIdSchema, countSchema])).max(RECORDS_MAX),
    /** The hash buckets of gossip records that this message covers, or null for all buckets. */
    parts: z.array(bucketIndexSchema).max(RECORD_BUCKETS).nullable(),
    pull: z.boolean(),
  }),
  z.object({
    kind: z.literal('summary'),
    /** For each bucket of gossip records, the first 8 hexadecimal digits of its hash. */
    parts: z.array(z.string().length(8)).length(RECORD_BUCKETS),
  }),
  z.object({
    kind: z.literal('records'),
    records: z.array(signedRecordSchema).max(RECORDS_PER_MESSAGE),
  }),
  // Paxos messages that form the cluster (bootstrap.ts)
  z.object({
    kind: z.literal('prepare'),
    term: termSchema,
    expect: expectSchema,
  }),
  z.object({
    kind: z.literal('promise'),
    promise: promiseSchema,
    proposal: proposalSchema.nullable(),
  }),
  z.object({
    kind: z.literal('founding.refused'),
    term: termSchema,
    reason: z.enum(BOOTSTRAP_REFUSAL_REASONS),
    promised: termSchema,
    expect: expectSchema,
  }),
  z.object({ kind: z.literal('propose'), term: termSchema, proposal: proposalSchema }),
  z.object({
    kind: z.literal('accepted'),
    term: termSchema,
    genesis: digestSchema,
    acceptance: acceptanceSchema,
  }),
  z.object({ kind: z.literal('genesis.pull') }),
  z.object({ kind: z.literal('genesis.share'), certified: committedGenesisSchema }),
  // Raft elections and replication (election.ts, replication.ts)
  /** Requests a vote, or a pre-vote if `pre` is set (Raft's RequestVote). */
  z.object({
    kind: z.literal('poll'),
    pre: z.boolean(),
    era: digestSchema,
    term: termSchema,
    lastTerm: termSchema,
    lastIndex: countSchema,
  }),
  z.object({
    kind: z.literal('poll.answer'),
    pre: z.boolean(),
    era: digestSchema,
    term: termSchema,
    granted: z.boolean(),
    /** The voter's signature, which the leader publishes as proof of election. Null for rejections and pre-votes. */
    signature: signatureSchema.nullable(),
  }),
  /** Offers a log entry for signing (Raft's AppendEntries). `causes` lists the changes since the plan `base`. */
  z.object({
    kind: z.literal('offer'),
    era: digestSchema,
    term: termSchema,
    index: countSchema,
    plan: digestSchema,
    base: digestSchema,
    baseIndex: countSchema,
    causes: z.array(planChangeSchema).max(CHANGES_PER_ENTRY_MAX),
  }),
  /** A voter's signature over an offered entry. */
  z.object({
    kind: z.literal('signed'),
    era: digestSchema,
    term: termSchema,
    index: countSchema,
    plan: digestSchema,
    signature: planSignatureSchema,
  }),
  /** Tells the voters that a majority has signed the entry, so that it is committed. */
  z.object({
    kind: z.literal('certify'),
    era: digestSchema,
    term: termSchema,
    index: countSchema,
    plan: digestSchema,
    signatures: z.array(planSignatureSchema).max(16),
  }),
  /** Transfers leadership to `successor` (Raft's TimeoutNow). */
  z.object({
    kind: z.literal('resign'),
    era: digestSchema,
    term: termSchema,
    successor: nodeIdSchema.nullable(),
  }),
  z.object({ kind: z.literal('plan.pull'), era: digestSchema, index: countSchema }),
  z.object({ kind: z.literal('plan.share'), certified: committedPlanSchema }),
  z.object({
    kind: z.literal('plan.patch'),
    certified: committedPlanSchema.omit({ plan: true }),
    patch: planPatchSchema,
  }),
  // Exchange of cluster generations (generations.ts)
  z.object({ kind: z.literal('era.pull'), era: digestSchema }),
  z.object({ kind: z.literal('era.share'), era: generationSchema }),
  // Status queries of `muster recover` (recover.ts)
  z.object({ kind: z.literal('survey'), era: digestSchema }),
  z.object({
    kind: z.literal('survey.word'),
    era: digestSchema,
    plan: z.object({ term: termSchema, index: countSchema }),
    /** The position of a log entry that the sender has signed, but has not seen committed. */
    signed: z.object({ term: termSchema, index: countSchema }).nullable(),
    nextAddress: countSchema,
    blocked: z.string().max(64).nullable(),
    leader: nodeIdSchema.nullable(),
    datastore: z
      .object({
        epoch: countSchema,
        healthy: z.boolean(),
        /** The names of the datastore's voting members. Empty if they are unknown. */
        voters: z.array(z.string().max(64)).max(16),
        logIndex: countSchema.nullable(),
      })
      .nullable(),
  }),
  // Heartbeats (heartbeats.ts)
  /** The leader's heartbeat to a voter. */
  z.object({
    kind: z.literal('lead'),
    era: generationTagSchema,
    term: termSchema,
    planIndex: countSchema,
    /**
     * The newest plan version that every server has received. Its manifests are safe to apply, because no server will
     * overwrite them with older ones. Omitted if the cluster has no manifests.
     */
    indexOfAll: countSchema.optional(),
    view: leaderViewSchema.nullable(),
  }),
  /** A member's heartbeat to the leader. */
  z.object({
    kind: z.literal('beat'),
    era: generationTagSchema,
    term: termSchema,
    planIndex: countSchema,
    /** The version of the member status table that the sender has, so that the leader can send only the changes. */
    seen: countSchema,
    /** The sender's status, or null if it has not changed since it was last sent. */
    facts: nodeReportSchema.nullable(),
  }),
  z.object({
    kind: z.literal('beat.answer'),
    era: generationTagSchema,
    term: termSchema,
    /** The leader's ID, or `me` if the sender is the leader. This saves a 53-byte ID in a frequent message. */
    leader: z.union([z.literal('me'), nodeIdSchema]).nullable(),
    planIndex: countSchema,
    view: leaderViewSchema.nullable(),
  }),
  // The shared address lease, if the cluster has a shared address (shared-address/lease.ts)
  z.object({
    kind: z.literal('address.ask'),
    /** A hash of the sender's list of servers. The virtual IP is granted only if the receiver has the same list. */
    voters: z.string().length(16),
    /** Identifies the sender's daemon process. The reply echoes this field and `asked`, to match it to the request. */
    run: z.string().length(16),
    asked: countSchema,
    /** Whether the sender already holds the lease on the virtual IP, which makes this request a renewal. */
    holds: z.boolean(),
    /** Whether the sender has configured the virtual IP. False while a machine outside the cluster uses that IP. */
    isSet: z.boolean(),
    /**
     * The sender's health, which sets its priority for the virtual IP. 0: going down. 1: up, but Kubernetes does not
     * answer. 2: healthy.
     */
    fitness: z.union([z.literal(0), z.literal(1), z.literal(2)]),
  }),
  z.object({
    kind: z.literal('address.answer'),
    run: z.string().length(16),
    asked: countSchema,
    /** `taken` means that the answering server has reserved the virtual IP for another server. */
    answer: z.enum(['granted', 'refused', 'taken']),
  }),
  z.object({
    kind: z.literal('address.release'),
    run: z.string().length(16),
    /** The sender gives up every lease on the virtual IP that it requested up to this timestamp. */
    asked: countSchema,
  }),
  // Failure detection (failover/lost-machines.ts)
  z.object({
    kind: z.literal('probe'),
    /** Identifies the sender's daemon process. The reply echoes this field and `asked`, to match it to the request. */
    run: z.string().max(64),
    asked: countSchema,
    /** The machines to probe. An empty list makes the message a simple ping. */
    nodes: z.array(nodeIdSchema).max(PROBED_MACHINES_MAX),
  }),
  z.object({
    kind: z.literal('probe.answer'),
    run: z.string().max(64),
    asked: countSchema,
    /** The machines that did not respond, or null if the sender ran no probe. */
    unreachable: z.array(nodeIdSchema).max(PROBED_MACHINES_MAX).nullable(),
  }),
  // Joining an existing cluster (admission.ts)
  z.object({ kind: z.literal('join'), era: digestSchema, record: signedRecordSchema }),
  z.object({
    kind: z.literal('join.answer'),
    era: digestSchema,
    leader: nodeIdSchema.nullable(),
    /**
     * `elsewhere`: the sender is not the leader. `pending`: an operator must approve. `full`: `max_nodes` is reached.
     */
    state: z.enum(['queued', 'elsewhere', 'pending', 'full']),
  }),
  // A starting server's check that its disk was not restored from an old copy (stale-disk-check.ts)
  z.object({ kind: z.literal('recall'), era: digestSchema }),
  z.object({
    kind: z.literal('recalled'),
    era: digestSchema,
    /**
     * The last Raft log entry that the receiver is known to have signed. If its disk lacks it, the disk is outdated.
     */
    entry: z
      .object({
        before: z.array(nodeIdSchema).max(16),
        voters: z.array(nodeIdSchema).max(16),
        term: termSchema,
        index: countSchema,
        plan: digestSchema,
        base: digestSchema,
        signature: signatureSchema,
      })
      .nullable(),
    vote: z
      .object({
        term: termSchema,
        candidate: nodeIdSchema,
        signature: signatureSchema,
      })
      .nullable(),
  }),
  // Operator commands (command-routing.ts)
  z.object({
    kind: z.literal('command'),
    era: digestSchema,
    /** The command that the operator requested. */
    ordered: commandRequestSchema,
    basis: basisSchema.optional(),
  }),
  z.object({
    kind: z.literal('command.answer'),
    era: digestSchema,
    id: digestSchema,
    ok: z.boolean(),
    message: z.string().max(512),
    hint: z.string().max(512).nullable(),
    /** True if the reason for a refusal is temporary, so that a retry may succeed. */
    later: z.boolean(),
    outdated: z.literal(true).optional(),
  }),
  // Problems that nodes report to their peers (shared-problems.ts)
  z.object({
    kind: z.literal('trouble'),
    /** The sender's problem, or null once it is resolved. */
    problem: z
      .object({
        code: z.string().max(64),
        message: z.string().max(512),
        hint: z.string().max(512),
        isSpaceAlarm: z.literal(true).optional(),
      })
      .nullable(),
    /** The sender is the machine's recovery system (in-recovery.ts). */
    inRecovery: z.literal(true).optional(),
  }),
  /** The sender is being reset, and asks to be removed from the cluster (departure.ts). */
  z.object({ kind: z.literal('leave'), era: digestSchema }),
  // The servers' approval for the holder of the disruption lock to proceed (locks/permits.ts)
  z.object({
    kind: z.literal('permit.ask'),
    era: digestSchema,
    /** The kind of disruption lock. */
    act: selfExecutedLockKindSchema,
    /** The ID of the disruption lock. */
    attempt: countSchema,
    nonce: z.string().min(1).max(64),
  }),
  z.object({
    kind: z.literal('permit'),
    era: digestSchema,
    act: selfExecutedLockKindSchema,
    attempt: countSchema,
    nonce: z.string().min(1).max(64),
    signature: signatureSchema,
  }),
  // Distribution of the agent secret (secrets.ts)
  z.object({ kind: z.literal('secret.ask'), era: digestSchema, generation: countSchema }),
  z.object({
    kind: z.literal('secret'),
    era: digestSchema,
    generation: countSchema,
    sealed: bytesSchema(512),
  }),
])
export type Message = z.infer<typeof messageSchema>
export type MessageOf<K extends Message['kind']> = Extract<Message, { kind: K }>

/** The message size limit. It fits a plan with 4,096 members and its history of voter changes. */
export const MESSAGE_BYTES_MAX = 2 * 1024 * 1024

export class ProtocolError extends Error {
  readonly code = 'MUSTER_E_PROTOCOL'
  override readonly name = 'ProtocolError'
}

export const encodeMessage = (message: Message): Uint8Array => encode(message)

/** @throws ProtocolError if the message is too large or malformed */
export function decodeMessage(bytes: Uint8Array): Message {
  if (bytes.length > MESSAGE_BYTES_MAX) {
    throw new ProtocolError(`the peer’s message of ${bytes.length} bytes is too large`)
  }

  let value: unknown
  try {
    value = decode(bytes)
  } catch (error) {
    throw new ProtocolError(
      `the peer’s message is not DAG-CBOR: ${error instanceof Error ? error.message : 'unreadable'}`,
    )
  }

  const parsed = messageSchema.safeParse(value)
  if (parsed.success) return parsed.data
  const issue = parsed.error.issues[0]
  throw new ProtocolError(
    `the peer sent an invalid message: ${issue?.path.join('.') || 'message'}: ${issue?.message ?? 'does not fit its schema'}`,
  )
}
