/**
 * One small document with all members and the act under way, certified by signatures. causes.ts has what
 * changes it, changes.ts how.
 */
import * as z from 'zod'
import { hashOf, type Statement, statement } from '../base/codec.ts'
import type { Crypto } from '../base/crypto.ts'
import { type Digest, type NodeId, term } from '../base/ids.ts'
import { LEVEL } from '../base/levels.ts'
import {
  countSchema,
  digestSchema,
  levelSchema,
  nodeIdSchema,
  signatureSchema,
  termSchema,
} from '../base/record.ts'
import type { ClusterSettings } from '../base/settings.ts'
import { appArchivesSchema } from '../kubernetes/app-archives.ts'
import { fromOldPlan } from '../old-formats/plan.ts'
import { commandRolloutSchema } from './command-rollout.ts'
import {
  clusterSettingsSchema,
  type Genesis,
  type Member,
  memberSchema,
  sealedSecretSchema,
} from './genesis.ts'
import { everyVoter, type JointConfig, voteOutcome } from './joint-config.ts'
import { osSchema } from './os.ts'
import type { QuorumMember } from './quorum.ts'
import { settingsRolloutSchema } from './settings-rollout.ts'

export const HISTORY_MAX = 64

/** Each for COMMAND_WINDOW indexes. Beyond that people must wait. */
export const COMMANDS_MAX = 64

export const stageSchema = z.enum([
  'discovering',
  'founding',
  'joining',
  'meshing',
  'distributing',
  'ready',
  'blocked',
  'leaving',
])

/** Dangerous steps, one at a time, with a majority's permit. */
export const ownLockKindSchema = z.enum(['initialise', 'join', 'upgrade', 'reboot', 'run', 'reset'])

/** Random. A machine erases its data only for a removal with the mark that it was given before (rule 8). */
export const resetMarkSchema = z.string().regex(/^[0-9a-f]{8}$/)

const lockSchema = z.discriminatedUnion('kind', [
  z.strictObject({
    kind: ownLockKindSchema.exclude(['run']),
    node: nodeIdSchema,
    /** Unique in the era. */
    attempt: countSchema,
  }),
  /** May take its node down (changes/guarded-command.ts). */
  z.strictObject({
    kind: z.literal('run'),
    node: nodeIdSchema,
    attempt: countSchema,
    /** Rule 6. */
    acceptDowntime: z.boolean(),
  }),
  z.strictObject({
    kind: z.literal('remove'),
    node: nodeIdSchema,
    attempt: countSchema,
    why: z.enum(['removed', 'dead', 'replaced', 'revoked', 'demoted']),
    successor: nodeIdSchema.nullable(),
    reset: resetMarkSchema.optional(),
  }),
])
export type DisruptionLock = z.infer<typeof lockSchema>
export type RemoveLock = Extract<DisruptionLock, { kind: 'remove' }>
/**
 * In the plan `upgrade` means new settings and `reset` rebuilding the datastore; to people another image, and
 * a machine without data.
 */
export const lockWord = (kind: string): string =>
  kind === 'upgrade' ? 'reconfigure' : kind === 'reset' ? 'rebuild' : kind

/** For people. The status document and `--wait` keep the stage's own name. */
export const stageWord = (stage: z.infer<typeof stageSchema>): string =>
  stage === 'distributing' ? 'starting' : stage

export type OwnLock = Exclude<DisruptionLock, RemoveLock>

/** Revoked nodes are never dropped. */
export const DEPARTED_MAX = 256

const departedSchema = z.strictObject({
  id: nodeIdSchema,
  name: z.string().max(63),
  /** Never used again (rule 5); empty if revoked before it had one. */
  address: z.string().max(64),
  why: z.enum(['removed', 'dead', 'replaced', 'revoked']),
  /** It had the servers' secrets. */
  server: z.boolean(),
  /** Of the agents' secret that it knows. */
  generation: countSchema,
  /** Gets the name once nothing is left of this node. */
  successor: nodeIdSchema.nullable(),
  /** The successor's earlier name. Nobody gets it again. */
  freed: z.string().max(63).nullable(),
  /** It was removed for a factory reset. */
  reset: resetMarkSchema.optional(),
})
export type DepartedMember = z.infer<typeof departedSchema>

export const ABORTED_MAX = 64

const datastoreSchema = z.strictObject({
  /** Counts initialisations; 0 before. */
  epoch: countSchema,
  initialiser: nodeIdSchema.nullable(),
  /** The epoch that made the datastore; 0 before. A new era goes on with it. */
  made: countSchema,
  /** The datastore's own, fixed for the era. */
  clusterId: z.string().max(64).nullable(),
  /** Voting, in the order in which they joined. */
  members: z.array(nodeIdSchema).max(16),
  /** Servers that failed to join, oldest first. They queue last. */
  aborted: z.array(nodeIdSchema).max(ABORTED_MAX),
  /** Servers with the data, the best first, while the datastore is rebuilt. */
  remains: z
    .strictObject({ clusterId: z.string().max(64).nullable(), nodes: z.array(nodeIdSchema).min(1).max(8) })
    .nullable(),
  /** Being restored (backup.ts); absent afterwards. */
  backup: digestSchema.optional(),
  /** Meanwhile, if the manifests were changed to fit that backup. */
  hasBackupManifests: z.literal(true).optional(),
})

export const historySchema = z.strictObject({
  index: countSchema,
  term: countSchema,
  cause: z.string().max(32),
  node: nodeIdSchema.nullable(),
  /** The leader's wall clock in ms: for people, never compared. */
  at: countSchema,
  by: z
    .strictObject({ who: z.string().max(64), where: nodeIdSchema, why: z.string().max(256).nullable() })
    .nullable(),
  /** Of k3s or k0s, if new settings bring another. */
  version: z.string().max(64).optional(),
})

export const planSchema = z.strictObject({
  /** Always 1. No release looks at it. */
  rules: z.number().int().min(1).max(1_000),
  /** The format level (base/levels.ts). Absent for the first. */
  level: levelSchema.max(LEVEL).optional(),
  /** The level before a person raised it: machines may still have that muster in a slot. */
  raisedFrom: levelSchema.optional(),
  era: digestSchema,
  settings: clusterSettingsSchema,
  /** Sorted by ID. */
  members: z.array(memberSchema).max(4_096),
  /** Sorted by ID. */
  voters: z.array(nodeIdSchema).min(1).max(8),
  departed: z.array(departedSchema).max(DEPARTED_MAX),
  nextAddress: countSchema,
  secrets: z.array(sealedSecretSchema).max(16),
  acts: countSchema,
  act: lockSchema.nullable(),
  datastore: datastoreSchema,
  /** Of the agents' secret. */
  agentGeneration: countSchema,
  rollout: settingsRolloutSchema.nullable(),
  /** The last rollout of an image. */
  os: osSchema.nullable(),
  errand: commandRolloutSchema.optional(),
  archives: appArchivesSchema.optional(),
  commands: z.array(z.strictObject({ id: digestSchema, index: countSchema })).max(COMMANDS_MAX),
  history: z.array(historySchema).max(HISTORY_MAX),
})
export type Plan = z.infer<typeof planSchema>

/** With each setting in its own field, at any level. */
export const settingsOf = (plan: Plan): ClusterSettings => fromOldPlan(plan).settings

/** The epoch that made the datastore, or is to make it. */
export const madeIn = ({ datastore: { epoch, made, clusterId, remains } }: Plan): number =>
  clusterId === null && remains === null ? epoch : made

export const isThereDatastore = ({ settings, datastore }: Plan): boolean =>
  settings.distribution !== 'none' && (datastore.clusterId !== null || datastore.remains !== null)

/** On the servers, so that they are its quorum. */
export const isDatastoreInternal = (plan: Plan): boolean =>
  isThereDatastore(plan) && plan.settings.k3s?.external !== true

/** With an entry in the history. */
export type NextPlan = (changes: Partial<Plan>, node: NodeId | null, name?: string) => Plan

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

export const certifiedPlanSchema = z.strictObject({
  term: termSchema,
  index: countSchema,
  base: digestSchema,
  plan: planSchema,
  signatures: z.array(planSignatureSchema).max(16),
  /** All earlier ones of this era. */
  chain: z.array(voterChangeSchema).max(256),
})
export type CertifiedPlan = z.infer<typeof certifiedPlanSchema>

const planHashes = new WeakMap<Plan, Digest>()

/** Plans never change in place. */
export function planHashOf(crypto: Crypto, plan: Plan): Digest {
  const known = planHashes.get(plan)
  if (known !== undefined) return known
  const hash = hashOf(crypto, 'plan', plan)
  planHashes.set(plan, hash)
  return hash
}
export const votersHashOf = (crypto: Crypto, voters: readonly NodeId[]): Digest =>
  hashOf(crypto, 'voters', voters)

export function planStatement(
  crypto: Crypto,
  era: Digest,
  { outgoing, incoming }: JointConfig,
  position: { readonly term: number; readonly index: number },
  plan: Digest,
  base: Digest,
): Statement {
  return statement(
    'plan signature',
    era,
    votersHashOf(crypto, outgoing),
    votersHashOf(crypto, incoming),
    position.term,
    position.index,
    plan,
    base,
  )
}

export function firstPlan(crypto: Crypto, genesis: Genesis, era: Digest): CertifiedPlan {
  const plan: Plan = {
    rules: 1,
    era,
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
  return { term: term(0), index: 0, base: hashOf(crypto, 'no base', era), plan, signatures: [], chain: [] }
}

const membersById = new WeakMap<Plan['members'], ReadonlyMap<NodeId, Member>>()
/** With fewer members a plain search is as fast. */
const INDEXED_FROM = 16

export function memberOf({ members }: Plan, id: NodeId): Member | undefined {
  if (members.length < INDEXED_FROM) return members.find((member) => member.id === id)
  let index = membersById.get(members)
  if (index === undefined) {
    index = new Map(members.map((member) => [member.id, member]))
    membersById.set(members, index)
  }
  return index.get(id)
}
export const departedOf = (plan: Plan, id: NodeId): DepartedMember | undefined =>
  plan.departed.find((left) => left.id === id)
/** Nothing was rotated since, or they were servers of plain etcd, whose secret is never rotated. */
export const revokedWithSecrets = (plan: Plan): DepartedMember[] =>
  plan.departed.filter(
    ({ why, server, generation }) =>
      why === 'revoked' &&
      (generation === plan.agentGeneration || (server && plan.settings.distribution === 'etcd')),
  )
export const nameOf = (plan: Plan, id: NodeId): string =>
  (memberOf(plan, id) ?? departedOf(plan, id))?.name ?? id
export const isLeaving = (plan: Plan, id: NodeId): boolean =>
  plan.act?.kind === 'remove' && plan.act.node === id
export const isServer = (plan: Plan, id: NodeId): boolean => memberOf(plan, id)?.role === 'server'
export const quorumMembersOf = (
  plan: Plan,
  ids: readonly NodeId[],
  isWell: (id: NodeId) => boolean,
): QuorumMember[] => ids.map((id) => ({ name: nameOf(plan, id), isWell: isWell(id) }))

export function signersOf(
  crypto: Crypto,
  said: Statement,
  voters: readonly NodeId[],
  signatures: readonly PlanSignature[],
): Set<NodeId> {
  const signers = new Set<NodeId>()
  for (const { node, signature } of signatures) {
    if (voters.includes(node) && !signers.has(node) && crypto.verify(node, said, signature)) signers.add(node)
  }
  return signers
}

/** Proven by the genesis, or by a person (generation.ts). */
export interface GenerationRoot {
  readonly id: Digest
  readonly first: CertifiedPlan
}

export const genesisRoot = (crypto: Crypto, genesis: Genesis, id: Digest): GenerationRoot => ({
  id,
  first: firstPlan(crypto, genesis, id),
})

export function votersBefore({ first }: GenerationRoot, chain: readonly VoterChange[]): readonly NodeId[] {
  return chain.at(-1)?.voters ?? first.plan.voters
}

export function provenVoters(
  crypto: Crypto,
  { id, first }: GenerationRoot,
  chain: readonly VoterChange[],
): readonly NodeId[] | null {
  let voters: readonly NodeId[] = first.plan.voters
  for (const change of chain) {
    const electorate = { outgoing: voters, incoming: change.voters }
    if (!certifies(crypto, id, electorate, change, change.plan, change.base, change.signatures)) return null
    voters = change.voters
  }
  return voters
}

/**
 * Detours back to the same voters prove nothing. A change is signed only over the voters before and after it,
 * so any node verifies the shorter chain as well.
 */
export function withoutDetours(
  { first }: GenerationRoot,
  chain: CertifiedPlan['chain'],
): CertifiedPlan['chain'] {
  const lastBy = new Map(chain.map(({ voters }, i) => [voters.join(), i]))
  const nextAfter = (voters: readonly NodeId[]): VoterChange | undefined =>
    chain[(lastBy.get(voters.join()) ?? -1) + 1]
  const path: VoterChange[] = []
  for (let change = nextAfter(first.plan.voters); change !== undefined; change = nextAfter(change.voters))
    path.push(change)
  return path
}

/** Proves the plan to anyone who knows the era's first one (rule 9). */
export function verifyCertifiedPlan(crypto: Crypto, root: GenerationRoot, certified: CertifiedPlan): boolean {
  const { id: era, first } = root
  if (certified.plan.era !== era || certified.index < first.index) return false
  if (certified.index === first.index) {
    return planHashOf(crypto, certified.plan) === planHashOf(crypto, first.plan)
  }
  const { plan, base, signatures, chain } = certified
  const voters = provenVoters(crypto, root, chain)
  if (voters === null) return false
  const electorate = { outgoing: voters, incoming: plan.voters }
  return certifies(crypto, era, electorate, certified, planHashOf(crypto, plan), base, signatures)
}

export function certifies(
  crypto: Crypto,
  era: Digest,
  electorate: JointConfig,
  position: { readonly term: number; readonly index: number },
  plan: Digest,
  base: Digest,
  signatures: readonly PlanSignature[],
): boolean {
  const bytes = planStatement(crypto, era, electorate, position, plan, base)
  return voteOutcome(electorate, signersOf(crypto, bytes, everyVoter(electorate), signatures)) === 'won'
}
