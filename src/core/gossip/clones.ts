/**
 * Clones: two machines with one identity, because a disk was copied. Two voters with one key could sign two
 * different plans, so both stop taking part.
 */

import { setBounded } from '../base/bounded-map.ts'
import { type Millis, millis, type NodeId } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import type { SignedRecord } from '../base/record.ts'
import { type Deadline, log, type Step, send } from '../base/step.ts'
import { CLONE_GONE_MS, CLONE_SOUGHT_MS } from '../base/timing.ts'
import { nameOf } from '../plan/plan.ts'
import type { Blocked, NodeState } from '../state.ts'

export interface CloneState {
  provenAt: Millis | null
  /** Nodes that seem to run twice. */
  readonly others: Map<NodeId, OtherRun>
  /** An earlier run's addresses, and when this run heard of them. */
  earlier: { readonly addresses: readonly string[]; readonly at: Millis } | null
}

/** Heard again after a later run. */
interface OtherRun {
  readonly session: string
  readonly seq: number
  readonly times: number
  readonly at: Millis
}

export const startClones = (): CloneState => ({ provenAt: null, others: new Map(), earlier: null })

/** One message may be late. Two prove that the earlier run goes on. */
const PROOF_TIMES = 2
const OTHERS_MAX = 64

/**
 * A copied server must learn that the original is alive before it starts the same member of the datastore. So
 * it waits once, while the host dials an earlier run's addresses.
 */
export function seeksClone({ clones: { earlier }, addresses }: NodeState, now: Millis): boolean {
  if (earlier === null || now >= soughtUntil(earlier)) return false
  return earlier.addresses.some((address) => !addresses.includes(address))
}

const soughtUntil = ({ at }: NonNullable<CloneState['earlier']>): Millis => millis(at + CLONE_SOUGHT_MS)

export function cloneDeadlines({ clones: { earlier } }: NodeState, now: Millis): Deadline[] {
  if (earlier === null || now >= soughtUntil(earlier)) return []
  return [{ at: soughtUntil(earlier), why: 'nobody answers where this node ran before' }]
}

/** A handshake proved it. */
export function cloneFound(step: Step, address: string): void {
  const { state } = step
  state.clones.provenAt = step.now
  if (state.blocked !== null) return
  state.blocked = clonedBlock(`another machine (${address}) runs with this node’s identity`)
  log(step, 'warn', 'node.cloned', { address })
}

export const clonedBlock = (message: string): Blocked => ({
  code: 'node.cloned',
  message: `${message}: a disk was copied, so neither of the two takes part in the cluster`,
  hint: 'run `muster reset` on the copy: it becomes a new node, and the original continues',
})

/** A person let the node go on, but its clone answered meanwhile. */
export const cloneBlock = ({ id, clones: { provenAt } }: NodeState, now: Millis): Blocked | null =>
  provenAt !== null && now - provenAt < CLONE_GONE_MS
    ? clonedBlock(`another machine runs with this node’s identity (${id})`)
    : null

/** It was reset, or is off. Before this node takes part again, it asks what the clone has signed. */
export const isCloneGone = ({ blocked, clones }: NodeState, now: Millis): boolean =>
  blocked?.code === 'node.cloned' && clones.provenAt !== null && now - clones.provenAt >= CLONE_GONE_MS

/** Example: *a*'s disk was copied. The copy starts later, and then the original *a* speaks again. */
export function watchOtherRun(step: Step, { record }: SignedRecord, newer: SignedRecord): void {
  const { state, now } = step
  const { others } = state.clones
  const known = others.get(record.id)
  const isSame = known?.session === record.session
  if (isSame && record.seq <= known.seq) return
  const times = isSame ? known.times + 1 : 1
  const rival = { session: record.session, seq: record.seq, times, at: now }
  setBounded(others, record.id, rival, OTHERS_MAX)
  if (times < PROOF_TIMES) return
  if (times === PROOF_TIMES) log(step, 'warn', 'record.clone', { id: record.id, name: record.claim.name })
  // Tells the machine that is connected about the other one, and its addresses.
  send(step, record.id, { kind: 'records', records: [newer] })
}

export function cloneProblems(state: NodeState, now: Millis): HostProblem[] {
  const plan = state.durable.certified?.plan ?? null
  return [...state.clones.others].flatMap(([id, { times, at }]) => {
    if (times < PROOF_TIMES || now - at >= CLONE_GONE_MS) return []
    const claimed = state.gossip.records.get(id)?.signed.record.claim.name ?? id
    const name = plan === null ? claimed : nameOf(plan, id) === id ? claimed : nameOf(plan, id)
    return [
      {
        code: `node.cloned.${name}`,
        severity: 'error' as const,
        message: `two machines run as ${name}: a disk was copied`,
        hint: 'run `muster reset` on the copy: it becomes a new node',
      },
    ]
  })
}
