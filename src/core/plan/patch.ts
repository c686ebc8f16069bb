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
import { HISTORY_MAX, historySchema, type Plan, planHashOf, planSchema } from './plan.ts'

export const planPatchSchema = z.object({
  baseIndex: countSchema,
  base: digestSchema,
  /** The plan fields that are sent in full instead of as a diff: all except the members and the history. */
  rest: planSchema.omit({ members: true, history: true }),
  members: z.array(memberSchema).max(4_096),
  gone: z.array(nodeIdSchema).max(4_096),
  history: z.array(historySchema).max(HISTORY_MAX),
})
export type PlanPatch = z.infer<typeof planPatchSchema>

/** Returns the patch from `base` to `plan`, or null if no patch reproduces the plan exactly. */
export function patchBetween(crypto: Crypto, base: Plan, baseIndex: number, plan: Plan): PlanPatch | null {
  const before = new Map(base.members.map((member) => [member.id, member]))
  const after = new Set(plan.members.map((member) => member.id))
  const { members, history, ...rest } = plan
  const patch: PlanPatch = {
    baseIndex,
    base: planHashOf(crypto, base),
    rest,
    members: members.filter((member) => !isSame(before.get(member.id), member)),
    gone: base.members.map((member) => member.id).filter((id) => !after.has(id)),
    history: linesSince(base.history.at(-1), history),
  }
  return planHashOf(crypto, patched(base, patch)) === planHashOf(crypto, plan) ? patch : null
}

/** Applies a patch. With the wrong base, the result is a plan that fails signature verification. */
export function patched(base: Plan, { rest, members, gone, history }: PlanPatch): Plan {
  const changed = new Set([...gone, ...members.map((member) => member.id)])
  const kept = base.members.filter((member) => !changed.has(member.id))
  return {
    ...rest,
    members: sortedBy([...kept, ...members], (member) => member.id),
    history: [...base.history, ...history].slice(-HISTORY_MAX),
  }
}

const isSame = (a: Member | undefined, b: Member): boolean =>
  a === b || (a !== undefined && sameBytes(encode(a), encode(b)))

/** Returns the history entries after `last`, or all entries if `last` is no longer in the history. */
function linesSince(last: Plan['history'][number] | undefined, lines: Plan['history']): Plan['history'] {
  if (last === undefined) return lines
  const bytes = encode(last)
  return lines.slice(lines.findLastIndex((line) => sameBytes(encode(line), bytes)) + 1)
}

const made = new WeakMap<Plan, Map<Digest, PlanPatch | null>>()

/** Caches the diff from which a received plan was built, so that this node can send the same diff to its peers. */
export function keepPatch(plan: Plan, patch: PlanPatch): void {
  made.set(plan, new Map([[patch.base, patch]]))
}

export function patchTo(crypto: Crypto, base: Plan, baseIndex: number, plan: Plan): PlanPatch | null {
  const known = made.get(plan) ?? new Map<Digest, PlanPatch | null>()
  made.set(plan, known)
  const hash = planHashOf(crypto, base)
  const patch = known.get(hash)
  if (patch !== undefined) return patch
  const fresh = patchBetween(crypto, base, baseIndex, plan)
  known.set(hash, fresh)
  return fresh
}
