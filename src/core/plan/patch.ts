/**
 * Encodes a plan as a patch to an earlier plan, so that a change does not send the whole member list to every member. A
 * patch need not be trusted, because the signatures cover the complete plan.
 */
import * as z from 'zod'
import { encode, sameBytes, sortedBy } from '../base/codec.ts'
import type { Crypto } from '../base/crypto.ts'
import type { Digest } from '../base/ids.ts'
import { countSchema, digestSchema, nodeIdSchema } from '../base/record.ts'
import { type Member, memberSchema } from './genesis.ts'
import { computePlanHash, HISTORY_MAX, historySchema, type Plan, planSchema } from './plan.ts'

export const planPatchSchema = z.object({
  baseIndex: countSchema,
  base: digestSchema,
  /** The plan fields that are sent in full instead of as a diff: all except the members and the history. */
  rest: planSchema.omit({ members: true, history: true }),
  members: z.array(memberSchema).max(4_096),
  /** The IDs of the members that were removed since the base plan. */
  gone: z.array(nodeIdSchema).max(4_096),
  history: z.array(historySchema).max(HISTORY_MAX),
})
export type PlanPatch = z.infer<typeof planPatchSchema>

/** Returns the patch from `base` to `plan`, or null if no patch reproduces the plan exactly. */
export function patchBetween(crypto: Crypto, base: Plan, baseIndex: number, plan: Plan): PlanPatch | null {
  const baseMembers = new Map(base.members.map((member) => [member.id, member]))
  const currentIds = new Set(plan.members.map((member) => member.id))
  const { members, history, ...otherFields } = plan

  const patch: PlanPatch = {
    baseIndex,
    base: computePlanHash(crypto, base),
    rest: otherFields,
    members: members.filter((member) => !isSameMember(baseMembers.get(member.id), member)),
    gone: base.members.map((member) => member.id).filter((id) => !currentIds.has(id)),
    history: historySince(base.history.at(-1), history),
  }

  return computePlanHash(crypto, applyPlanPatch(base, patch)) === computePlanHash(crypto, plan) ? patch : null
}

/** Applies a patch. With the wrong base, the result is a plan that fails signature verification. */
export function applyPlanPatch(
  base: Plan,
  { rest: otherFields, members, gone: removedIds, history }: PlanPatch,
): Plan {
  const changedIds = new Set([...removedIds, ...members.map((member) => member.id)])
  const unchangedMembers = base.members.filter((member) => !changedIds.has(member.id))
  return {
    ...otherFields,
    members: sortedBy([...unchangedMembers, ...members], (member) => member.id),
    history: [...base.history, ...history].slice(-HISTORY_MAX),
  }
}

const isSameMember = (a: Member | undefined, b: Member): boolean =>
  a === b || (a !== undefined && sameBytes(encode(a), encode(b)))

/** Returns the history entries after `lastEntry`, or all entries if it is no longer in the history. */
function historySince(
  lastEntry: Plan['history'][number] | undefined,
  entries: Plan['history'],
): Plan['history'] {
  if (lastEntry === undefined) return entries
  const lastEntryBytes = encode(lastEntry)
  return entries.slice(entries.findLastIndex((entry) => sameBytes(encode(entry), lastEntryBytes)) + 1)
}

const patchCache = new WeakMap<Plan, Map<Digest, PlanPatch | null>>()

/** Caches the diff from which a received plan was built, so that this node can send the same diff to its peers. */
export function cachePlanPatch(plan: Plan, patch: PlanPatch): void {
  patchCache.set(plan, new Map([[patch.base, patch]]))
}

export function cachedPatchBetween(
  crypto: Crypto,
  base: Plan,
  baseIndex: number,
  plan: Plan,
): PlanPatch | null {
  const patchesByBase = patchCache.get(plan) ?? new Map<Digest, PlanPatch | null>()
  patchCache.set(plan, patchesByBase)

  const baseHash = computePlanHash(crypto, base)
  const cachedPatch = patchesByBase.get(baseHash)
  if (cachedPatch !== undefined) return cachedPatch

  const newPatch = patchBetween(crypto, base, baseIndex, plan)
  patchesByBase.set(baseHash, newPatch)
  return newPatch
}
