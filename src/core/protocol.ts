/**
 * All messages between cores, under their released names. A schema checks only the shape. The connection
 * (noise) proves the sender's ID, so a message is signed only to convince a third party.
 *
 * Keys that this release does not know are dropped, so a later one can add some. Only what is signed or hashed is
 * strict: it grows with the format level (base/levels.ts).
 */
import * as z from 'zod'
import { decode, encode } from './base/codec.ts'
import {
  bytesSchema,
  claimSchema,
  countSchema,
  digestSchema,
  expectSchema,
  FOUNDERS_MAX,
  nodeIdSchema,
  signatureSchema,
  signedRecordSchema,
  termSchema,
} from './base/record.ts'
import { CAUSES_MAX, PROBED_MAX, RECORD_BUCKETS, RECORDS_MAX, RECORDS_PER_MESSAGE } from './base/timing.ts'
import { generationSchema } from './generations/generation.ts'
import { causeSchema, declineSchema, outcomeSchema, ranSchema } from './plan/causes.ts'
import { orderedCommandSchema } from './plan/commands.ts'
import { acceptanceSchema, certifiedGenesisSchema, genesisSchema } from './plan/genesis.ts'
import { osFactsSchema } from './plan/os.ts'
import { planPatchSchema } from './plan/patch.ts'
import { certifiedPlanSchema, ownLockKindSchema, planSignatureSchema, stageSchema } from './plan/plan.ts'
import { excusedAppsSchema } from './rollouts/excused-apps.ts'
import { servingReportSchema } from './serving/state.ts'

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

/** The promises that allowed a proposal in this term. */
export const layerSchema = z.strictObject({
  term: termSchema,
  candidate: nodeIdSchema,
  promises: z.array(promiseSchema).min(1).max(FOUNDERS_MAX),
  signature: signatureSchema,
})
export type ProposalLayer = z.infer<typeof layerSchema>

/**
 * A genesis with its justification. The first layer's promises named none; each later layer adopted it as the
 * highest accepted one that its promises named.
 */
export const proposalSchema = z.strictObject({
  genesis: genesisSchema,
  layers: z.array(layerSchema).min(1).max(32),
})
export type Proposal = z.infer<typeof proposalSchema>

const refusalReasons = [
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

const osSeenSchema = osFactsSchema.pick({
  slot: true,
  version: true,
  digest: true,
  staged: true,
  fetched: true,
  open: true,
  trial: true,
  problem: true,
  levels: true,
})
export type OsSeen = z.infer<typeof osSeenSchema>

const aliveSchema = z.object({
  id: nodeIdSchema,
  alive: z.boolean(),
  stage: stageSchema,
  os: osSeenSchema.nullable(),
  serving: servingReportSchema.optional(),
  slotless: z.boolean(),
})
export type NodeView = z.infer<typeof aliveSchema>

const datastoreViewSchema = z.object({
  version: z.string().max(64).nullable(),
  healthy: z.boolean(),
  members: z.array(z.object({ name: z.string().max(63), voter: z.boolean(), healthy: z.boolean() })).max(16),
})
export type DatastoreView = z.infer<typeof datastoreViewSchema>

const factsSchema = z.object({
  stage: stageSchema,
  mesh: z.boolean(),
  /** `damaged`: it crashes at every start. */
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
  /** Signed result of its act, until the plan shows it. */
  outcome: outcomeSchema.nullable(),
  decline: declineSchema.nullable(),
  os: osFactsSchema.nullable(),
  /** No A/B slots: no image's rollout waits for this node. */
  slotless: z.boolean(),
  ran: ranSchema.nullable(),
  serving: servingReportSchema.optional(),
  /** Plan index when the node went down without an act, until the history has it. */
  unguarded: countSchema.nullable(),
  /** Round trips to servers that are not near. */
  far: z
    .array(z.object({ id: nodeIdSchema, ms: countSchema }))
    .max(8)
    .optional(),
})
export type NodeFacts = z.infer<typeof factsSchema>

/** The leader's, or only its changes since the reader's version. */
const viewSchema = z.object({
  version: countSchema,
  /** `nodes` is complete. A reader with another term's view starts afresh. */
  whole: z.boolean(),
  nodes: z.array(aliveSchema).max(RECORDS_MAX),
  datastore: datastoreViewSchema.nullable(),
  /** What a rollout of an image waits for. */
  ahead: z.string().max(160).optional(),
  /** The apps that a rollout waits for between two machines. */
  apps: z.string().max(400).optional(),
  /** The next leader continues with these. */
  excused: z.array(excusedAppsSchema).max(8).optional(),
  /** Of the shared address. */
  holder: nodeIdSchema.optional(),
})
export type LeaderView = z.infer<typeof viewSchema>

const partSchema = z
  .number()
  .int()
  .min(0)
  .max(RECORD_BUCKETS - 1)

export const messageSchema = z.discriminatedUnion('kind', [
  // gossip.ts
  z.object({
    kind: z.literal('digest'),
    records: z.string().length(16),
    genesis: digestSchema.nullable(),
    plan: z.object({ term: termSchema, index: countSchema }).nullable(),
    /** Null in the first era, nearly always the only one. */
    era: digestSchema.nullable(),
    pull: z.boolean(),
  }),
  z.object({
    kind: z.literal('inventory'),
    seqs: z.array(z.tuple([nodeIdSchema, countSchema])).max(RECORDS_MAX),
    /** Buckets covered; null: all. */
    parts: z.array(partSchema).max(RECORD_BUCKETS).nullable(),
    pull: z.boolean(),
  }),
  z.object({
    kind: z.literal('summary'),
    /** First 8 hexadecimal digits of each bucket's hash; `digest` has the whole store's. */
    parts: z.array(z.string().length(8)).length(RECORD_BUCKETS),
  }),
  z.object({
    kind: z.literal('records'),
    records: z.array(signedRecordSchema).max(RECORDS_PER_MESSAGE),
  }),
  // founding.ts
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
    reason: z.enum(refusalReasons),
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
  z.object({ kind: z.literal('genesis.share'), certified: certifiedGenesisSchema }),
  // replication.ts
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
    /** For the leader record. Only on granted votes, not on pre-votes. */
    signature: signatureSchema.nullable(),
  }),
  z.object({
    kind: z.literal('offer'),
    era: digestSchema,
    term: termSchema,
    index: countSchema,
    plan: digestSchema,
    base: digestSchema,
    baseIndex: countSchema,
    causes: z.array(causeSchema).max(CAUSES_MAX),
  }),
  z.object({
    kind: z.literal('signed'),
    era: digestSchema,
    term: termSchema,
    index: countSchema,
    plan: digestSchema,
    signature: planSignatureSchema,
  }),
  z.object({
    kind: z.literal('certify'),
    era: digestSchema,
    term: termSchema,
    index: countSchema,
    plan: digestSchema,
    signatures: z.array(planSignatureSchema).max(16),
  }),
  /** Leadership transfer. */
  z.object({
    kind: z.literal('resign'),
    era: digestSchema,
    term: termSchema,
    successor: nodeIdSchema.nullable(),
  }),
  z.object({ kind: z.literal('plan.pull'), era: digestSchema, index: countSchema }),
  z.object({ kind: z.literal('plan.share'), certified: certifiedPlanSchema }),
  z.object({
    kind: z.literal('plan.patch'),
    certified: certifiedPlanSchema.omit({ plan: true }),
    patch: planPatchSchema,
  }),
  // eras.ts
  z.object({ kind: z.literal('era.pull'), era: digestSchema }),
  z.object({ kind: z.literal('era.share'), era: generationSchema }),
  // recover.ts
  z.object({ kind: z.literal('survey'), era: digestSchema }),
  z.object({
    kind: z.literal('survey.word'),
    era: digestSchema,
    plan: z.object({ term: termSchema, index: countSchema }),
    /** An entry that the sender signed and does not know to be committed. */
    signed: z.object({ term: termSchema, index: countSchema }).nullable(),
    nextAddress: countSchema,
    blocked: z.string().max(64).nullable(),
    leader: nodeIdSchema.nullable(),
    datastore: z
      .object({
        epoch: countSchema,
        healthy: z.boolean(),
        /** Names; empty if unknown. */
        voters: z.array(z.string().max(64)).max(16),
        logIndex: countSchema.nullable(),
      })
      .nullable(),
  }),
  // heartbeats.ts
  z.object({
    kind: z.literal('lead'),
    era: generationTagSchema,
    term: termSchema,
    planIndex: countSchema,
    /** Every voter has a plan this new. Only in a cluster with manifests (datastore/manifest-lease.ts). */
    indexOfAll: countSchema.optional(),
    view: viewSchema.nullable(),
  }),
  z.object({
    kind: z.literal('beat'),
    era: generationTagSchema,
    term: termSchema,
    planIndex: countSchema,
    /** The sender's view version. */
    seen: countSchema,
    /** Null: unchanged since the last beat with facts. */
    facts: factsSchema.nullable(),
  }),
  z.object({
    kind: z.literal('beat.answer'),
    era: generationTagSchema,
    term: termSchema,
    /** `me`: the sender. An ID has 53 bytes, and a leader sends this all the time. */
    leader: z.union([z.literal('me'), nodeIdSchema]).nullable(),
    planIndex: countSchema,
    view: viewSchema.nullable(),
  }),
  // shared-address/lease.ts: sent only if the cluster has a shared address
  z.object({
    kind: z.literal('address.ask'),
    /** First digits of a hash of the sender's voters. */
    voters: z.string().length(16),
    /** The answer repeats both. */
    run: z.string().length(16),
    asked: countSchema,
    /** The sender has the lease. */
    holds: z.boolean(),
    /** It has the address, too: a machine outside of the cluster may answer for it. */
    isSet: z.boolean(),
    /** 0: going down. 1: up, but Kubernetes does not answer. 2: healthy. */
    fitness: z.union([z.literal(0), z.literal(1), z.literal(2)]),
  }),
  z.object({
    kind: z.literal('address.answer'),
    run: z.string().length(16),
    asked: countSchema,
    /** `taken`: promised to another server. */
    answer: z.enum(['granted', 'refused', 'taken']),
  }),
  z.object({
    kind: z.literal('address.release'),
    run: z.string().length(16),
    /** Of the last request that is void. */
    asked: countSchema,
  }),
  // failover/lost-machines.ts
  z.object({
    kind: z.literal('probe'),
    /** The answer repeats both. */
    run: z.string().max(64),
    asked: countSchema,
    /** To try. Without any, the sender only wants an answer. */
    nodes: z.array(nodeIdSchema).max(PROBED_MAX),
  }),
  z.object({
    kind: z.literal('probe.answer'),
    run: z.string().max(64),
    asked: countSchema,
    /** Null if it tried none. */
    unreachable: z.array(nodeIdSchema).max(PROBED_MAX).nullable(),
  }),
  // admission.ts
  z.object({ kind: z.literal('join'), era: digestSchema, record: signedRecordSchema }),
  z.object({
    kind: z.literal('join.answer'),
    era: digestSchema,
    leader: nodeIdSchema.nullable(),
    state: z.enum(['queued', 'elsewhere', 'pending', 'full']),
  }),
  // recall.ts
  z.object({ kind: z.literal('recall'), era: digestSchema }),
  z.object({
    kind: z.literal('recalled'),
    era: digestSchema,
    /** The receiver's latest signed entry and vote that the sender knows. */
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
  // command-routing.ts
  z.object({ kind: z.literal('command'), era: digestSchema, ordered: orderedCommandSchema }),
  z.object({
    kind: z.literal('command.answer'),
    era: digestSchema,
    id: digestSchema,
    ok: z.boolean(),
    message: z.string().max(512),
    hint: z.string().max(512).nullable(),
    later: z.boolean(),
  }),
  // shared-problems.ts
  z.object({
    kind: z.literal('trouble'),
    /** Null: the problem is gone. */
    problem: z
      .object({
        code: z.string().max(64),
        message: z.string().max(512),
        hint: z.string().max(512),
      })
      .nullable(),
    /** The sender is the machine's recovery system (in-recovery.ts). */
    inRecovery: z.literal(true).optional(),
  }),
  // departure.ts
  /** The sender is being reset. */
  z.object({ kind: z.literal('leave'), era: digestSchema }),
  // locks/permits.ts
  z.object({
    kind: z.literal('permit.ask'),
    era: digestSchema,
    act: ownLockKindSchema,
    attempt: countSchema,
    nonce: z.string().min(1).max(64),
  }),
  z.object({
    kind: z.literal('permit'),
    era: digestSchema,
    act: ownLockKindSchema,
    attempt: countSchema,
    nonce: z.string().min(1).max(64),
    signature: signatureSchema,
  }),
  // secrets.ts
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

/** Room for a plan with 4,096 members and its chain. */
export const MESSAGE_BYTES_MAX = 2 * 1024 * 1024

export class ProtocolError extends Error {
  readonly code = 'MUSTER_E_PROTOCOL'
  override readonly name = 'ProtocolError'
}

export const encodeMessage = (message: Message): Uint8Array => encode(message)

/** @throws ProtocolError */
export function decodeMessage(bytes: Uint8Array): Message {
  if (bytes.length > MESSAGE_BYTES_MAX)
    throw new ProtocolError(`message of ${bytes.length} bytes is too large`)
  let value: unknown
  try {
    value = decode(bytes)
  } catch (error) {
    throw new ProtocolError(`not DAG-CBOR: ${error instanceof Error ? error.message : 'unreadable'}`)
  }
  const parsed = messageSchema.safeParse(value)
  if (parsed.success) return parsed.data
  const issue = parsed.error.issues[0]
  throw new ProtocolError(
    `${issue?.path.join('.') || 'message'}: ${issue?.message ?? 'does not fit its schema'}`,
  )
}
