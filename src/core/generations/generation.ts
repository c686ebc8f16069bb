/**
 * Computes and verifies the first plan of a new cluster generation (`era` in stored data and messages). An operator
 * starts a new generation when the quorum is permanently lost.
 *
 * - **ID.** The ID is the hash of the first plan, so two independent recoveries create two different generations.
 * - **Proof.** No majority is left to sign. Instead, an operator key from the previous plan signs, or every surviving
 *   server confirms locally. This is safe because only an operator starts a generation, and each survivor persists that
 *   it left the old generation before it sends any message in the new one.
 * - **Plan.** Everything except the lost servers is kept. The index keeps rising, so no node acts on an older plan.
 * - **Datastore.** It is kept if a survivor saw it working with only the survivors. Otherwise the best survivor
 *   rebuilds it as the only member, and no other server's data is used (rule 4). Data from an unconfirmed
 *   initialisation also counts, because only the lost servers may know that it completed.
 */
import * as z from 'zod'
import { statement } from '../base/codec.ts'
import type { Crypto, Statement } from '../base/crypto.ts'
import { compareText, type Digest, digest, type NodeId, term } from '../base/ids.ts'
import { countSchema, nodeIdSchema, signatureSchema } from '../base/record.ts'
import { settingsAfterCancelledRestore, withoutBackup } from '../plan/backup.ts'
import { withAbortedJoin } from '../plan/changes/datastore.ts'
import { removeMember } from '../plan/changes/membership.ts'
import { haltRolloutOfBrokenLock } from '../plan/changes/rollout.ts'
import { addressCapacity } from '../plan/mesh-addresses.ts'
import { withoutRestore } from '../plan/os.ts'
import {
  type CommittedPlan,
  committedPlanSchema,
  computePlanHash,
  datastoreCreationEpoch,
  datastoreExists,
  findValidSigners,
  type GenerationRoot,
  HISTORY_MAX,
  isLeaving,
  isServer,
  type Plan,
  type PlanSignature,
  planSignatureSchema,
  verifyCommittedPlan,
} from '../plan/plan.ts'
import { isMajority } from '../plan/quorum.ts'

/** The maximum number of recoveries (`muster recover`), because a returning machine must verify each of them. */
export const GENERATIONS_MAX = 16

export const generationStartSchema = z.strictObject({
  base: committedPlanSchema,
  /** The surviving servers, sorted by ID. */
  survivors: z.array(nodeIdSchema).min(1).max(7),
  /** The servers that can rebuild the datastore, best first. Empty if no rebuild is needed. */
  sources: z.array(nodeIdSchema).max(7),
  /** The counter for the next mesh address. It skips every address that the surviving servers know to be in use. */
  nextAddress: countSchema,
  by: z.strictObject({ who: z.string().max(64), where: nodeIdSchema, why: z.string().max(256).nullable() }),
  /** When the disaster recovery (`muster recover`) was proposed, as Unix time in milliseconds. */
  at: countSchema,
})
export type GenerationStart = z.infer<typeof generationStartSchema>

export const generationSchema = z.strictObject({
  start: generationStartSchema,
  operator: z.strictObject({ operator: nodeIdSchema, signature: signatureSchema }).nullable(),
  confirmations: z.array(planSignatureSchema).max(7),
})
export type ClusterGeneration = z.infer<typeof generationSchema>

export const generationStatement = (id: Digest): Statement => statement('era', id)

/**
 * Returns how many mesh addresses `muster recover` leaves unused. The lost servers may have assigned addresses that the
 * survivors do not know of, and no address may be assigned twice (rule 5 of docs/protocol.md).
 */
export function addressGap({ settings }: Plan, nextAddress: number): number {
  if (settings.vpnMode === 'none') return settings.maxNodes
  const freeAddresses = Math.max(0, addressCapacity(settings.vpnCidr) - nextAddress)
  return Math.min(settings.maxNodes, Math.floor(freeAddresses / 2))
}

/** Whether the datastore still has a quorum with only the surviving servers, or is external. */
export function keepsDatastore({ settings, datastore }: Plan, survivors: readonly NodeId[]): boolean {
  const { clusterId, members } = datastore
  if (clusterId === null) return false
  if (settings.k3s?.external === true) return true
  return isMajority(members, new Set(survivors))
}

/**
 * Whether the server may have a complete copy of the datastore. That includes the server that was chosen to create the
 * datastore, even if the plan does not record yet that it succeeded.
 */
export const hasDatastore = ({ datastore }: Plan, id: NodeId): boolean =>
  datastore.members.includes(id) ||
  (datastore.remains?.nodes.includes(id) ?? false) ||
  (datastore.clusterId === null && datastore.initialiser === id)

/** Whether a node can remain a voting server after `muster recover`. Revoked and departing servers cannot. */
export const maySurvive = (plan: Plan, id: NodeId): boolean => isServer(plan, id) && !isLeaving(plan, id)

/** Computes a new cluster generation's ID and first state. Returns null if `start` contradicts the previous state. */
export function buildGenerationRoot(crypto: Crypto, start: GenerationStart): GenerationRoot | null {
  const plan = buildFirstPlan(start)
  if (plan === null) return null

  const { base } = start
  const id = digest(crypto.hash(statement('era plan', plan)))
  const firstPlan: CommittedPlan = {
    term: term(base.term),
    index: base.index + 1,
    base: computePlanHash(crypto, base.plan),
    plan: { ...plan, era: id },
    signatures: [],
    chain: [],
  }
  return { id, first: firstPlan }
}

/** Builds the first plan after `muster recover`. The caller must still set `era`, the new cluster generation's ID. */
function buildFirstPlan({ base, survivors, sources, nextAddress, by, at }: GenerationStart): Plan | null {
  const previousPlan = base.plan
  const isSorted = survivors.every((id, i) => i === 0 || compareText(survivors[i - 1] ?? id, id) < 0)
  if (!isSorted || !survivors.every((id) => maySurvive(previousPlan, id))) return null

  const datastore = recoveredDatastore(previousPlan, survivors, sources)
  if (datastore === null || nextAddress < previousPlan.nextAddress) return null

  const settings =
    datastore.backup === undefined ? settingsAfterCancelledRestore(previousPlan) : previousPlan.settings
  let plan: Plan = {
    ...withoutLock(previousPlan, survivors, datastore),
    settings,
    voters: [...survivors],
    datastore,
  }

  for (const member of previousPlan.members) {
    if (member.role !== 'server' || survivors.includes(member.id)) continue
    const { act: lock } = previousPlan
    const removalLock = lock?.kind === 'remove' && lock.node === member.id ? lock : null
    const lockReason = removalLock === null ? 'dead' : removalLock.why
    // A lost server cannot stay as an agent, so its demotion becomes a removal.
    const reason = lockReason === 'demoted' ? 'removed' : lockReason
    const departed = removeMember(plan, member, reason, removalLock?.successor ?? null, removalLock?.reset)
    if (departed === null) return null
    plan = { ...plan, ...departed }
  }

  const source = datastore.remains?.nodes[0]
  const lockCount = previousPlan.acts + 1
  const historyEntry = { index: base.index + 1, term: base.term, cause: 'recovered', node: null, at, by }
  return {
    ...plan,
    nextAddress: nextAddress + addressGap(previousPlan, nextAddress),
    acts: lockCount,
    act: source === undefined ? plan.act : { kind: 'reset', node: source, attempt: lockCount },
    secrets: plan.secrets.filter(({ node }) => survivors.includes(node)),
    history: [...plan.history, historyEntry].slice(-HISTORY_MAX),
  }
}

/** Clears the disruption lock during disaster recovery, unless a surviving server holds it to initialise etcd. */
function withoutLock(plan: Plan, survivors: readonly NodeId[], { remains }: Plan['datastore']): Plan {
  const { act: lock } = plan
  if (lock?.kind === 'initialise' && remains === null && survivors.includes(lock.node)) return plan

  const reason = 'a new era began meanwhile'
  const unlockedPlan = { ...plan, ...haltRolloutOfBrokenLock(plan, reason), act: null }
  const os = withoutRestore(unlockedPlan.os, reason)
  return { ...unlockedPlan, os: os && { ...os, restore: null } }
}

/** Returns the plan's datastore after the recovery, or null if `sources` contradicts the previous plan. */
function recoveredDatastore(
  plan: Plan,
  survivors: readonly NodeId[],
  sources: readonly NodeId[],
): Plan['datastore'] | null {
  // Without `sources` the datastore is kept. Otherwise the first source rebuilds it, and `remains` lists all sources.
  const { datastore } = plan
  const onlySurvivors = (ids: readonly NodeId[]): NodeId[] => ids.filter((id) => survivors.includes(id))
  const keptDatastore = { ...datastore, members: onlySurvivors(datastore.members) }

  const [firstSource] = sources
  if (firstSource === undefined) {
    const { act: lock } = plan
    if (!datastoreExists(plan)) return keptDatastore
    if (!keepsDatastore(plan, survivors)) return null
    const isJoinerLost = lock?.kind === 'join' && !survivors.includes(lock.node)
    return isJoinerLost ? { ...keptDatastore, aborted: withAbortedJoin(plan, lock.node) } : keptDatastore
  }

  const areSourcesValid =
    sources.length === new Set(sources).size &&
    onlySurvivors(sources).length === sources.length &&
    sources.every((id) => hasDatastore(plan, id))
  if (!areSourcesValid || plan.settings.distribution === 'none') return null

  return {
    ...withoutBackup(datastore),
    epoch: datastore.epoch + 1,
    initialiser: firstSource,
    made: datastoreCreationEpoch(plan),
    clusterId: null,
    members: [],
    aborted: onlySurvivors(datastore.aborted),
    remains: {
      clusterId: datastore.clusterId ?? datastore.remains?.clusterId ?? null,
      nodes: [...sources],
    },
  }
}

/**
 * How a recovery is authorised: by an operator's key, by all surviving servers, or so far only by some (`proposed`).
 */
export type GenerationProof = 'operator' | 'confirmed' | 'proposed'

export function buildGenerationProof(
  crypto: Crypto,
  id: Digest,
  { start, operator, confirmations }: ClusterGeneration,
): GenerationProof | null {
  const signedData = generationStatement(id)
  const { operators } = start.base.plan.settings

  if (
    operator !== null &&
    operators.includes(operator.operator) &&
    crypto.verify(operator.operator, signedData, operator.signature)
  ) {
    return 'operator'
  }

  const signers = confirmedBy(crypto, id, start, confirmations)
  if (signers.size === 0) return null
  return signers.size === start.survivors.length ? 'confirmed' : 'proposed'
}

function confirmedBy(
  crypto: Crypto,
  id: Digest,
  { survivors }: GenerationStart,
  confirmations: readonly PlanSignature[],
): Set<NodeId> {
  return findValidSigners(crypto, generationStatement(id), survivors, confirmations)
}

/** Returns the root of a generation if it starts from a committed plan of the previous generation, or else null. */
export function verifyNextGeneration(
  crypto: Crypto,
  previousRoot: GenerationRoot,
  { start }: ClusterGeneration,
): GenerationRoot | null {
  return verifyCommittedPlan(crypto, previousRoot, start.base) ? buildGenerationRoot(crypto, start) : null
}

/** Merges two copies of a generation, keeping one valid confirmation per survivor. */
export function withConfirmations(
  crypto: Crypto,
  id: Digest,
  generation: ClusterGeneration,
  otherCopy: ClusterGeneration,
): ClusterGeneration {
  const allConfirmations = [...generation.confirmations, ...otherCopy.confirmations]
  const confirmations: PlanSignature[] = []

  for (const node of confirmedBy(crypto, id, generation.start, allConfirmations)) {
    const validConfirmation = allConfirmations.find(
      (confirmation) =>
        confirmation.node === node && crypto.verify(node, generationStatement(id), confirmation.signature),
    )
    if (validConfirmation !== undefined) confirmations.push(validConfirmation)
  }

  return { ...generation, operator: generation.operator ?? otherCopy.operator, confirmations }
}
