/**
 * A person begins a new era when a quorum is lost for good. This file computes its first plan, and checks
 * what proves it.
 *
 * - **ID.** The hash of the first plan: if two sides both recover, they are two eras.
 * - **Proof.** An operator from the plan before signed it, or each survivor confirmed it on its own machine:
 *   the dead cannot sign, so no majority proves an era. It is safe because only a person begins one, and each
 *   survivor has on disk that it left the era before, ahead of its first message in the new one.
 * - **What it keeps.** All but the lost servers. The index goes on, so that nobody acts on an older plan.
 * - **The datastore** goes on if a survivor saw it work with the survivors alone. Otherwise the best survivor
 *   rebuilds it from its own data, as the only member; no other server's data is used (rule 4). Data of an
 *   initialisation counts, too: only the lost servers may know that it was done.
 */
import * as z from 'zod'
import { type Statement, statement } from '../base/codec.ts'
import type { Crypto } from '../base/crypto.ts'
import { compareText, type Digest, digest, type NodeId, term } from '../base/ids.ts'
import { countSchema, nodeIdSchema, signatureSchema } from '../base/record.ts'
import { settingsAfterGivingUp, withoutBackup } from '../plan/backup.ts'
import { abortedWith } from '../plan/changes/datastore.ts'
import { removeMember } from '../plan/changes/membership.ts'
import { haltedWithoutLock } from '../plan/changes/rollout.ts'
import { addressCapacity } from '../plan/mesh-addresses.ts'
import { withoutRestore } from '../plan/os.ts'
import {
  type CertifiedPlan,
  certifiedPlanSchema,
  type GenerationRoot,
  HISTORY_MAX,
  isLeaving,
  isServer,
  isThereDatastore,
  madeIn,
  type Plan,
  type PlanSignature,
  planHashOf,
  planSignatureSchema,
  signersOf,
  verifyCertifiedPlan,
} from '../plan/plan.ts'
import { isMajority } from '../plan/quorum.ts'

/** A machine that was off verifies all of them, each with a whole plan. */
export const GENERATIONS_MAX = 16

export const generationStartSchema = z.strictObject({
  base: certifiedPlanSchema,
  /** In order of ID. */
  survivors: z.array(nodeIdSchema).min(1).max(7),
  /** Best first; empty if the datastore goes on as it is, or there is none. */
  sources: z.array(nodeIdSchema).max(7),
  /** Above all that any survivor knows to be in use. */
  nextAddress: countSchema,
  by: z.strictObject({ who: z.string().max(64), where: nodeIdSchema, why: z.string().max(256).nullable() }),
  /** Milliseconds since 1970. */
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

/** The lost servers may have admitted nodes that no survivor heard of: skip their addresses (rule 5). */
export function addressGap({ settings }: Plan, nextAddress: number): number {
  if (settings.vpnMode === 'none') return settings.maxNodes
  const left = Math.max(0, addressCapacity(settings.vpnCidr) - nextAddress)
  return Math.min(settings.maxNodes, Math.floor(left / 2))
}

export function keepsDatastore({ settings, datastore }: Plan, survivors: readonly NodeId[]): boolean {
  const { clusterId, members } = datastore
  if (clusterId === null) return false
  if (settings.k3s?.external === true) return true
  return isMajority(members, new Set(survivors))
}

/**
 * A learner's data is not enough. Nobody joins before an initialisation is known to be done, so its
 * initialiser has everything or nothing.
 */
export const hasDatastore = ({ datastore }: Plan, id: NodeId): boolean =>
  datastore.members.includes(id) ||
  (datastore.remains?.nodes.includes(id) ?? false) ||
  (datastore.clusterId === null && datastore.initialiser === id)

/** All servers vote, and a revoked voter is no server. */
export const maySurvive = (plan: Plan, id: NodeId): boolean => isServer(plan, id) && !isLeaving(plan, id)

/** Null if the start contradicts its own base. */
export function rootOf(crypto: Crypto, start: GenerationStart): GenerationRoot | null {
  const plan = firstPlanOf(start)
  if (plan === null) return null
  const { base } = start
  const id = digest(crypto.hash(statement('era plan', plan)))
  const first: CertifiedPlan = {
    term: term(base.term),
    index: base.index + 1,
    base: planHashOf(crypto, base.plan),
    plan: { ...plan, era: id },
    signatures: [],
    chain: [],
  }
  return { id, first }
}

/** Still with the ID of the era before. */
function firstPlanOf({ base, survivors, sources, nextAddress, by, at }: GenerationStart): Plan | null {
  const before = base.plan
  const isInOrder = survivors.every((id, i) => i === 0 || compareText(survivors[i - 1] ?? id, id) < 0)
  if (!isInOrder || !survivors.every((id) => maySurvive(before, id))) return null
  const datastore = datastoreOf(before, survivors, sources)
  if (datastore === null || nextAddress < before.nextAddress) return null
  const settings = datastore.backup === undefined ? settingsAfterGivingUp(before) : before.settings
  let plan: Plan = {
    ...withoutLock(before, survivors, datastore),
    settings,
    voters: [...survivors],
    datastore,
  }
  for (const member of before.members) {
    if (member.role !== 'server' || survivors.includes(member.id)) continue
    const { act } = before
    const leaving = act?.kind === 'remove' && act.node === member.id ? act : null
    const why = leaving === null ? 'dead' : leaving.why === 'demoted' ? 'removed' : leaving.why
    const departed = removeMember(plan, member, why, leaving?.successor ?? null, leaving?.reset)
    if (departed === null) return null
    plan = { ...plan, ...departed }
  }
  const source = datastore.remains?.nodes[0]
  const acts = before.acts + 1
  const line = { index: base.index + 1, term: base.term, cause: 'recovered', node: null, at, by }
  return {
    ...plan,
    nextAddress: nextAddress + addressGap(before, nextAddress),
    acts,
    act: source === undefined ? plan.act : { kind: 'reset', node: source, attempt: acts },
    secrets: plan.secrets.filter(({ node }) => survivors.includes(node)),
    history: [...plan.history, line].slice(-HISTORY_MAX),
  }
}

/** The act lost its holder or its permits, and ends. Only an initialiser goes on while there is no data. */
function withoutLock(plan: Plan, survivors: readonly NodeId[], { remains }: Plan['datastore']): Plan {
  const { act } = plan
  if (act?.kind === 'initialise' && remains === null && survivors.includes(act.node)) return plan
  const why = 'a new era began meanwhile'
  const after = { ...plan, ...haltedWithoutLock(plan, why), act: null }
  const os = withoutRestore(after.os, why)
  return { ...after, os: os && { ...os, restore: null } }
}

function datastoreOf(
  plan: Plan,
  survivors: readonly NodeId[],
  sources: readonly NodeId[],
): Plan['datastore'] | null {
  const { datastore } = plan
  const left = (ids: readonly NodeId[]): NodeId[] => ids.filter((id) => survivors.includes(id))
  const kept = { ...datastore, members: left(datastore.members) }
  const [first] = sources
  if (first === undefined) {
    const { act } = plan
    if (!isThereDatastore(plan)) return kept
    if (!keepsDatastore(plan, survivors)) return null
    const isStranded = act?.kind === 'join' && !survivors.includes(act.node)
    return isStranded ? { ...kept, aborted: abortedWith(plan, act.node) } : kept
  }
  const isSound =
    sources.length === new Set(sources).size &&
    left(sources).length === sources.length &&
    sources.every((id) => hasDatastore(plan, id))
  if (!isSound || plan.settings.distribution === 'none') return null
  return {
    ...withoutBackup(datastore),
    epoch: datastore.epoch + 1,
    initialiser: first,
    made: madeIn(plan),
    clusterId: null,
    members: [],
    aborted: left(datastore.aborted),
    remains: {
      clusterId: datastore.clusterId ?? datastore.remains?.clusterId ?? null,
      nodes: [...sources],
    },
  }
}

/** `proposed`: some survivors wait for the others. */
export type GenerationProof = 'operator' | 'confirmed' | 'proposed'

export function proofOf(
  crypto: Crypto,
  id: Digest,
  { start, operator, confirmations }: ClusterGeneration,
): GenerationProof | null {
  const said = generationStatement(id)
  const { operators } = start.base.plan.settings
  if (
    operator !== null &&
    operators.includes(operator.operator) &&
    crypto.verify(operator.operator, said, operator.signature)
  )
    return 'operator'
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
  return signersOf(crypto, generationStatement(id), survivors, confirmations)
}

export function follows(
  crypto: Crypto,
  before: GenerationRoot,
  { start }: ClusterGeneration,
): GenerationRoot | null {
  return verifyCertifiedPlan(crypto, before, start.base) ? rootOf(crypto, start) : null
}

export function withConfirmations(
  crypto: Crypto,
  id: Digest,
  era: ClusterGeneration,
  more: ClusterGeneration,
): ClusterGeneration {
  const all = [...era.confirmations, ...more.confirmations]
  const confirmations: PlanSignature[] = []
  for (const node of confirmedBy(crypto, id, era.start, all)) {
    const own = all.find(
      (one) => one.node === node && crypto.verify(node, generationStatement(id), one.signature),
    )
    if (own !== undefined) confirmations.push(own)
  }
  return { ...era, operator: era.operator ?? more.operator, confirmations }
}
