/** Tells whether the taints that people gave a Node keep a pod away. */
import * as z from 'zod'
import type { KubernetesNode } from '../api.ts'

const text = z.string().default('')
export const tolerationsSchema = z
  .array(z.object({ key: text, operator: text, value: text, effect: text }))
  .default([])
export type Toleration = z.infer<typeof tolerationsSchema>[number]

/** Kubernetes and failover set these while a Node is new, cordoned, full or away, and remove them again. */
const TEMPORARY = /^node\.(cloudprovider\.)?kubernetes\.io\/|^muster\.dev\/lost$/

const tolerates = (
  { key, operator, value, effect }: Toleration,
  taint: KubernetesNode['taints'][number],
): boolean =>
  ['', taint.key].includes(key) &&
  ['', taint.effect].includes(effect) &&
  (operator === 'Exists' || value === (taint.value ?? ''))

export const acceptsPod = (
  { taints }: Pick<KubernetesNode, 'taints'>,
  tolerations: readonly Toleration[],
): boolean =>
  taints
    .filter(({ key, effect }) => effect !== 'PreferNoSchedule' && !TEMPORARY.test(key))
    .every((taint) => tolerations.some((toleration) => tolerates(toleration, taint)))
