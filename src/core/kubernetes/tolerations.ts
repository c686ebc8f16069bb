/** Checks whether a pod tolerates the user-defined taints of a Node. */
import * as z from 'zod'

export interface Taint {
  readonly key: string
  readonly value?: string | undefined
  readonly effect: string
}

const textSchema = z.string().default('')
export const tolerationsSchema = z
  .array(z.object({ key: textSchema, operator: textSchema, value: textSchema, effect: textSchema }))
  .default([])
export type Toleration = z.infer<typeof tolerationsSchema>[number]

/** The taint that muster sets on a machine that it has marked as failed (failover/lost-taint.ts). */
export const LOST_NODE_TAINT = 'muster.dev/lost'

/** Whether a taint is set and removed automatically, while a Node is new, cordoned, under pressure or unreachable. */
export const isTemporaryTaint = ({ key }: Taint): boolean =>
  key === LOST_NODE_TAINT || /^node\.(cloudprovider\.)?kubernetes\.io\//.test(key)

/** A toleration with an empty key or effect matches every key or effect. */
const tolerates = ({ key, operator, value, effect }: Toleration, taint: Taint): boolean =>
  ['', taint.key].includes(key) &&
  ['', taint.effect].includes(effect) &&
  (operator === 'Exists' || value === (taint.value ?? ''))

export const acceptsPod = (
  { taints }: { readonly taints: readonly Taint[] },
  tolerations: readonly Toleration[],
): boolean =>
  taints
    .filter((taint) => taint.effect !== 'PreferNoSchedule' && !isTemporaryTaint(taint))
    .every((taint) => tolerations.some((toleration) => tolerates(toleration, taint)))
