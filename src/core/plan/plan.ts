/**
 * Defines and verifies the plan: the replicated cluster state, signed by a majority of servers. change-schema.ts
 * defines the possible changes, and changes.ts applies them.
 */

import * as z from 'zod'
import { computeHash, statement } from '../base/codec.ts'
import type { Crypto, Statement } from '../base/crypto.ts'
import { type Digest, type NodeId, term } from '../base/ids.ts'
import { levelOf, MAX_FORMAT_LEVEL } from '../base/levels.ts'
import {
  countSchema,
  digestSchema,
  levelSchema,
  nodeIdSchema,
  signatureSchema,
  termSchema,
} from '../base/record.ts'
import { appArchivesSchema } from '../kubernetes/app-archives.ts'
import { clusterSettingsSchema } from './cluster-settings.ts'
import { commandRolloutSchema } from './command-rollout.ts'
import { type Genesis, type Member, memberSchema } from './genesis.ts'
import { everyVoter, type JointConfig, voteOutcome } from './joint-config.ts'
import { keyLabelsSchema } from './key-labels.ts'
import { lockKindSchema } from './lock-kinds.ts'
import { osRolloutSchema } from './os-schema.ts'
import type { QuorumMember } from './quorum.ts'
import { revokedKeysSchema } from './revoked-keys.ts'
import { serverSecretsSchema } from './sealed-settings.ts'
import { settingsRolloutSchema } from './settings-rollout.ts'

export const HISTORY_MAX = 64

/** The maximum number of recent command IDs stored to detect replays. */
export const RECENT_COMMANDS_MAX = 64

/** The kinds of lock whose holder carries out the operation. The leader carries out a removal. */
export const selfExecutedLockKindSchema = lockKindSchema.exclude(['remove'])

/**
 * A random ID of a factory reset. A machine is told the ID in advance, and erases its data only if its removal from the
 * cluster carries the same ID (rule 8 of docs/protocol.md).
 */
export const resetIdSchema = z.string().regex(/^[0-9a-f]{8}$/)

const lockSchema = z.discriminatedUnion('kind', [
  z.strictObject({
    kind: selfExecutedLockKindSchema.exclude(['run']),
    node: nodeIdSchema,
    /** The lock's number, which is unique within a cluster generation. */
    attempt: countSchema,
  }),
  /** The disruption lock for a `muster run` command, which may take its node down (changes/guarded-command.ts). */
  z.strictObject({
    kind: z.literal('run'),
    node: nodeIdSchema,
    attempt: countSchema,
    /** The server may go down even if the cluster loses its quorum meanwhile (rule 6 of docs/protocol.md). */
    acceptDowntime: z.boolean(),
  }),
  z.strictObject({
    kind: z.literal('remove'),
    node: nodeIdSchema,
    attempt: countSchema,
    why: z.enum(['removed', 'dead', 'replaced', 'revoked', 'demoted']),
    successor: nodeIdSchema.nullable(),
    reset: resetIdSchema.optional(),
  }),
])
export type DisruptionLock = z.infer<typeof lockSchema>
export type RemoveLock = Extract<DisruptionLock, { kind: 'remove' }>
export type SelfExecutedLock = Exclude<DisruptionLock, RemoveLock>

/** The maximum number of former members in the plan. */
export const DEPARTED_MAX = 256

const departedSchema = z.strictObject({
  id: nodeIdSchema,
  name: z.string().max(63),
  /**
   * The mesh address, which is never reused (rule 5 of docs/protocol.md). Empty if the node was revoked before it got
   * an address.
   */
  address: z.string().max(64),
  why: z.enum(['removed', 'dead', 'replaced', 'revoked']),
  /** The node was a server, and so knows the servers' secrets. */
  server: z.boolean(),
  /** The token rotation count when the node left. If the count has not changed, the node's secrets are still valid. */
  generation: countSchema,
  /** The node that takes over this node's name once the removal is complete. */
  successor: nodeIdSchema.nullable(),
  /** The name that this removed machine's replacement had before it was renamed. No new machine may take that name. */
  freed: z.string().max(63).nullable(),
  /** Set if the node was removed for a factory reset. */
  reset: resetIdSchema.optional(),
})
export type DepartedMember = z.infer<typeof departedSchema>

export const ABORTED_JOINS_MAX = 64

const datastoreSchema = z.strictObject({
  /** Counts the attempts to initialise or rebuild the datastore. 0 before the first attempt. */
  epoch: countSchema,
  initialiser: nodeIdSchema.nullable(),
  /** Attempts to create the datastore are numbered. This is the one that succeeded, or 0. Rebuilds do not change it. */
  made: countSchema,
  /** The datastore's own cluster ID, which is fixed within a cluster generation. */
  clusterId: z.string().max(64).nullable(),
  /** The voting members of the datastore, in the order in which they joined. */
  members: z.array(nodeIdSchema).max(16),
  /** The servers that failed to join, oldest first. They are retried after all other servers. */
  aborted: z.array(nodeIdSchema).max(ABORTED_JOINS_MAX),
  /** During a datastore rebuild, the servers that still have data, with the best source first. */
  remains: z
    .strictObject({ clusterId: z.string().max(64).nullable(), nodes: z.array(nodeIdSchema).min(1).max(8) })
    .nullable(),
  /** The digest of the backup that is being restored (backup.ts). Absent at other times. */
  backup: digestSchema.optional(),
  /** Set while a backup is restored, if the plan's manifests came from it. Cancelling the restore then drops them. */
  hasBackupManifests: z.literal(true).optional(),
})

export const historySchema = z.strictObject({
  index: countSchema,
  term: countSchema,
  /** The name of the change, such as `admitted`. */
  cause: z.string().max(32),
  node: nodeIdSchema.nullable(),
  /** The leader's wall clock in milliseconds. It is for display, and no consensus decision uses it. */
  at: countSchema,
  /** For an operator's command: its author, the node on which it was issued, and its reason. */
  by: z
    .strictObject({ who: z.string().max(64), where: nodeIdSchema, why: z.string().max(256).nullable() })
    .nullable(),
  /** The new version of k3s or k0s, if this entry changed the version. */
  version: z.string().max(64).optional(),
  /** The app that a `manifest` command has applied, even if its manifest is unchanged. */
  app: z.string().max(253).optional(),
  /** Set if a `config` command has changed the list of manifests. */
  changesApps: z.literal(true).optional(),
})

export const planSchema = z.strictObject({
  /** Always 1. The field is unused, but remains because it is part of the signed plan format. */
  rules: z.number().int().min(1).max(1_000),
  /** The format level (base/levels.ts). Absent at the lowest level. */
  level: levelSchema.max(MAX_FORMAT_LEVEL).optional(),
  /** The format level before the last `muster level raise`. The muster in a fallback OS slot may still need it. */
  raisedFrom: levelSchema.optional(),
  /** The ID of the cluster generation. A manual recovery starts a new generation. */
  era: digestSchema,
  settings: clusterSettingsSchema,
  /** The cluster's members, sorted by ID. */
  members: z.array(memberSchema).max(4_096),
  /** The servers that vote on changes to the cluster state, sorted by ID. */
  voters: z.array(nodeIdSchema).min(1).max(8),
  /** The former members, oldest first. */
  departed: z.array(departedSchema).max(DEPARTED_MAX),
  /** The number of the next mesh address to assign (mesh-addresses.ts). */
  nextAddress: countSchema,
  /** Each server's encrypted copies of the servers' secret and of the sealed settings (sealed-settings.ts). */
  secrets: z.array(serverSecretsSchema).max(16),
  /** A counter that gives each disruption lock, and each OS upgrade of an agent, a unique number. */
  acts: countSchema,
  /** The disruption lock, which allows one disruptive operation at a time. Null while the lock is free. */
  act: lockSchema.nullable(),
  datastore: datastoreSchema,
  /** Counts the token rotations. Each rotation creates a new secret for the agents. */
  agentGeneration: countSchema,
  /** The members that were unreachable at the last token rotation, and how many rotations in a row they missed. */
  missedRotations: z
    .array(z.strictObject({ node: nodeIdSchema, count: countSchema }))
    .max(4_096)
    .optional(),
  /** The current or most recent rollout of Kubernetes settings. */
  rollout: settingsRolloutSchema.nullable(),
  /** The current or most recent OS image rollout. */
  os: osRolloutSchema.nullable(),
  /** The unfinished rollout of a guarded command (`muster run --all`). */
  errand: commandRolloutSchema.optional(),
  archives: appArchivesSchema.optional(),
  labels: keyLabelsSchema.optional(),
  revokedKeys: revokedKeysSchema.optional(),
  /** The recently applied commands, to detect replays. `index` is the plan index at which each was issued. */
  commands: z.array(z.strictObject({ id: digestSchema, index: countSchema })).max(RECENT_COMMANDS_MAX),
  history: z.array(historySchema).max(HISTORY_MAX),
})
export type Plan = z.infer<typeof planSchema>

/**
 * Attempts to create the datastore are numbered. Returns the number of the attempt that succeeded, or of the current
 * attempt if none has succeeded yet.
 */
export const datastoreCreationEpoch = ({
  datastore: { epoch, made: successfulEpoch, clusterId, remains },
}: Plan): number => (clusterId === null && remains === null ? epoch : successfulEpoch)

export const datastoreExists = ({ settings, datastore }: Plan): boolean =>
  settings.distribution !== 'none' && (datastore.clusterId !== null || datastore.remains !== null)

/** Whether the datastore runs on the cluster's servers, so that its quorum depends on them. */
export const isDatastoreInternal = (plan: Plan): boolean =>
  datastoreExists(plan) && plan.settings.k3s?.external !== true

/** Builds the next plan from these changes, and adds a history entry. */
export type NextPlanBuilder = (changes: Partial<Plan>, node: NodeId | null, name?: string) => Plan

export const planSignatureSchema = z.strictObject({ node: nodeIdSchema, signature: signatureSchema })
export type PlanSignature = z.infer<typeof planSignatureSchema>

export const voterChangeSchema = z.strictObject({
  term: termSchema,
  index: countSchema,
  plan: digestSchema,
  base: digestSchema,
  voters: z.array(nodeIdSchema).min(1).max(8),
  signatures: z.array(planSignatureSchema).max(16),
})
export type VoterChange = z.infer<typeof voterChangeSchema>

export const committedPlanSchema = z.strictObject({
  term: termSchema,
  index: countSchema,
  base: digestSchema,
  plan: planSchema,
  signatures: z.array(planSignatureSchema).max(16),
  /** The signed history of changes to the set of voting servers, which proves who may sign the current state. */
  chain: z.array(voterChangeSchema).max(256),
})
export type CommittedPlan = z.infer<typeof committedPlanSchema>

const planHashes = new WeakMap<Plan, Digest>()

/** Returns the plan's hash, which can be cached because plans are immutable. */
export function computePlanHash(crypto: Crypto, plan: Plan): Digest {
  const cachedHash = planHashes.get(plan)
  if (cachedHash !== undefined) return cachedHash

  const hash = computeHash(crypto, 'plan', plan)
  planHashes.set(plan, hash)
  return hash
}

export const computeVotersHash = (crypto: Crypto, voters: readonly NodeId[]): Digest =>
  computeHash(crypto, 'voters', voters)

/** Returns the data that a voter signs for a log entry. */
export function planStatement(
  crypto: Crypto,
  generation: Digest,
  { outgoing, incoming }: JointConfig,
  position: { readonly term: number; readonly index: number },
  planHash: Digest,
  baseHash: Digest,
): Statement {
  return statement(
    'plan signature',
    generation,
    computeVotersHash(crypto, outgoing),
    computeVotersHash(crypto, incoming),
    position.term,
    position.index,
    planHash,
    baseHash,
  )
}

export function buildInitialPlan(crypto: Crypto, genesis: Genesis, generation: Digest): CommittedPlan {
  const plan: Plan = {
    rules: 1,
    era: generation,
    settings: genesis.settings,
    members: genesis.members,
    voters: genesis.voters,
    departed: [],
    nextAddress: genesis.nextAddress,
    secrets: genesis.secrets,
    acts: 0,
    act: null,
    datastore: {
      epoch: 0,
      initialiser: null,
      made: 0,
      clusterId: null,
      members: [],
      aborted: [],
      remains: null,
    },
    agentGeneration: 0,
    rollout: null,
    os: null,
    commands: [],
    history: [],
  }
  return {
    term: term(0),
    index: 0,
    base: computeHash(crypto, 'no base', generation),
    plan,
    signatures: [],
    chain: [],
  }
}

const membersById = new WeakMap<Plan['members'], ReadonlyMap<NodeId, Member>>()
/** Member lists of at least this length are indexed in a Map. For shorter lists, a linear search is as fast. */
const INDEXED_MEMBERS_MIN = 16

export function memberOf({ members }: Plan, id: NodeId): Member | undefined {
  if (members.length < INDEXED_MEMBERS_MIN) return members.find((member) => member.id === id)

  let memberIndex = membersById.get(members)
  if (memberIndex === undefined) {
    memberIndex = new Map(members.map((member) => [member.id, member]))
    membersById.set(members, memberIndex)
  }
  return memberIndex.get(id)
}

export const departedOf = (plan: Plan, id: NodeId): DepartedMember | undefined =>
  plan.departed.find((departure) => departure.id === id)

/**
 * Returns the revoked nodes whose copies of the cluster's secrets have not been invalidated by a token rotation. In a
 * cluster with etcd but no Kubernetes, revoked servers always count, because their secret cannot be rotated.
 */
export const revokedWithSecrets = (plan: Plan): DepartedMember[] =>
  plan.departed.filter(
    ({ why: reason, server, generation }) =>
      reason === 'revoked' &&
      (generation === plan.agentGeneration || (server && plan.settings.distribution === 'etcd')),
  )

/** Earlier releases never drop a revocation, and all voters must compute the same plan. */
const REVOCATION_EXPIRY_LEVEL = 18

/** Whether a full list of former members may drop this revocation, because a token rotation now excludes the agent. */
export const isObsoleteRevocation = (
  plan: Plan,
  { why: reason, server, generation }: DepartedMember,
): boolean =>
  reason === 'revoked' &&
  !server &&
  generation < plan.agentGeneration &&
  levelOf(plan) >= REVOCATION_EXPIRY_LEVEL

export const nameOf = (plan: Plan, id: NodeId): string =>
  (memberOf(plan, id) ?? departedOf(plan, id))?.name ?? id

export const isLeaving = (plan: Plan, id: NodeId): boolean =>
  plan.act?.kind === 'remove' && plan.act.node === id

export const isServer = (plan: Plan, id: NodeId): boolean => memberOf(plan, id)?.role === 'server'

export const listQuorumMembers = (
  plan: Plan,
  ids: readonly NodeId[],
  isHealthy: (id: NodeId) => boolean,
): QuorumMember[] => ids.map((id) => ({ name: nameOf(plan, id), isHealthy: isHealthy(id) }))

export function findValidSigners(
  crypto: Crypto,
  signedBytes: Statement,
  voters: readonly NodeId[],
  signatures: readonly PlanSignature[],
): Set<NodeId> {
  const signers = new Set<NodeId>()
  for (const { node, signature } of signatures) {
    if (voters.includes(node) && !signers.has(node) && crypto.verify(node, signedBytes, signature)) {
      signers.add(node)
    }
  }
  return signers
}

/** The trusted starting point for verifying cluster state: the first state after bootstrap or a recovery. */
export interface GenerationRoot {
  readonly id: Digest
  readonly first: CommittedPlan
}

export const genesisRoot = (crypto: Crypto, genesis: Genesis, id: Digest): GenerationRoot => ({
  id,
  first: buildInitialPlan(crypto, genesis, id),
})

/** Returns the voters at the end of a chain of voter changes, without verifying the chain. */
export function votersBefore(
  { first: initialPlan }: GenerationRoot,
  chain: readonly VoterChange[],
): readonly NodeId[] {
  return chain.at(-1)?.voters ?? initialPlan.plan.voters
}

/** Verifies a chain of voter changes, and returns the voters at its end. Returns null if a change lacks a quorum. */
export function provenVoters(
  crypto: Crypto,
  { id, first: initialPlan }: GenerationRoot,
  chain: readonly VoterChange[],
): readonly NodeId[] | null {
  let voters: readonly NodeId[] = initialPlan.plan.voters
  for (const change of chain) {
    const electorate = { outgoing: voters, incoming: change.voters }
    if (!hasQuorumSignatures(crypto, id, electorate, change, change.plan, change.base, change.signatures)) {
      return null
    }
    voters = change.voters
  }
  return voters
}

/**
 * Shortens a chain of voter changes by removing cycles that return to the same voters. The shorter chain still
 * verifies, because the signatures of a change depend only on the voters directly before and after it.
 */
export function shortenVoterChain(
  { first: initialPlan }: GenerationRoot,
  chain: CommittedPlan['chain'],
): CommittedPlan['chain'] {
  const lastIndexByVoters = new Map(chain.map(({ voters }, index) => [voters.join(), index]))

  const nextChangeAfter = (voters: readonly NodeId[]): VoterChange | undefined =>
    chain[(lastIndexByVoters.get(voters.join()) ?? -1) + 1]

  const shortenedChain: VoterChange[] = []
  for (
    let change = nextChangeAfter(initialPlan.plan.voters);
    change !== undefined;
    change = nextChangeAfter(change.voters)
  ) {
    shortenedChain.push(change)
  }
  return shortenedChain
}

/**
 * Verifies a plan's signatures, starting from the first plan of its cluster generation (rule 9 of docs/protocol.md).
 */
export function verifyCommittedPlan(crypto: Crypto, root: GenerationRoot, committed: CommittedPlan): boolean {
  const { id: generation, first: initialPlan } = root
  if (committed.plan.era !== generation || committed.index < initialPlan.index) return false
  if (committed.index === initialPlan.index) {
    return computePlanHash(crypto, committed.plan) === computePlanHash(crypto, initialPlan.plan)
  }

  const { plan, base, signatures, chain } = committed
  const voters = provenVoters(crypto, root, chain)
  if (voters === null) return false

  const electorate = { outgoing: voters, incoming: plan.voters }
  return hasQuorumSignatures(
    crypto,
    generation,
    electorate,
    committed,
    computePlanHash(crypto, plan),
    base,
    signatures,
  )
}

export function hasQuorumSignatures(
  crypto: Crypto,
  generation: Digest,
  electorate: JointConfig,
  position: { readonly term: number; readonly index: number },
  planHash: Digest,
  baseHash: Digest,
  signatures: readonly PlanSignature[],
): boolean {
  const signedBytes = planStatement(crypto, generation, electorate, position, planHash, baseHash)
  return (
    voteOutcome(electorate, findValidSigners(crypto, signedBytes, everyVoter(electorate), signatures)) ===
    'won'
  )
}
