/** Tells whether the taints that people gave a Node keep a pod away. */
import * as z from 'zod'

export interface Taint {
  readonly key: string
  readonly value?: string | undefined
  readonly effect: string
}

const text = z.string().default('')
export const tolerationsSchema = z
  .array(z.object({ key: text, operator: text, value: text, effect: text }))
  .default([])
export type Toleration = z.infer<typeof tolerationsSchema>[number]

/** muster's taint for a machine that it has given up (host/distribution/failover/lost-taint.ts). */
export const LOST = 'muster.dev/lost'

/** These are set while a Node is new, cordoned, full or away, and removed again. */
export const isTemporary = ({ key }: Taint): boolean =>
  key === LOST || /^node\.(cloudprovider\.)?kubernetes\.io\//.test(key)

const tolerates = ({ key, operator, value, effect }: Toleration, taint: Taint): boolean =>
  ['', taint.key].includes(key) &&
  ['', taint.effect].includes(effect) &&
  (operator === 'Exists' || value === (taint.value ?? ''))

export const acceptsPod = (
  { taints }: { readonly taints: readonly Taint[] },
  tolerations: readonly Toleration[],
): boolean =>
  taints
    .filter((taint) => taint.effect !== 'PreferNoSchedule' && !isTemporary(taint))
    .every((taint) => tolerations.some((toleration) => tolerates(toleration, taint)))
