/** Compares the access that two versions of the cluster settings give (rule 29 of docs/protocol.md). */
import type { NodeId } from '../base/ids.ts'
import type { ClusterSettings } from '../base/settings.ts'

type KeySettings = Pick<ClusterSettings, 'operators' | 'readers'>
export type KeyAccess = 'none' | 'read-only' | 'operator'

export interface KeyAccessChange {
  readonly key: NodeId
  readonly from: KeyAccess
  readonly to: KeyAccess
}

/** The settings that limit what a machine with the token may do, each with its stricter value. */
export const STRICT_POLICIES = { admission: 'approve', promote: 'founders' } as const
export type PolicyName = keyof typeof STRICT_POLICIES
export const POLICY_NAMES = Object.keys(STRICT_POLICIES) as readonly PolicyName[]

export const relaxedPolicies = (from: ClusterSettings, to: ClusterSettings): PolicyName[] =>
  POLICY_NAMES.filter((name) => from[name] === STRICT_POLICIES[name] && to[name] !== from[name])

function accessOf({ operators, readers = [] }: KeySettings, key: NodeId): KeyAccess {
  if (operators.includes(key)) return 'operator'
  return readers.includes(key) ? 'read-only' : 'none'
}

export function keyAccessChanges(from: KeySettings, to: KeySettings): KeyAccessChange[] {
  const keys = new Set([from, to].flatMap(({ operators, readers = [] }) => [...operators, ...readers]))
  return [...keys]
    .map((key) => ({ key, from: accessOf(from, key), to: accessOf(to, key) }))
    .filter((change) => change.from !== change.to)
}

export const removedKeys = (from: KeySettings, to: KeySettings): NodeId[] =>
  keyAccessChanges(from, to).flatMap((change) => (change.to === 'none' ? change.key : []))
