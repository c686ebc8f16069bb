/**
 * Detects clones: two machines that share one identity because a disk was copied. Two voters with the same key could
 * sign conflicting plans, so both machines stop participating.
 */

import { setBounded } from '../base/bounded-map.ts'
import { type Millis, millis } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import type { SignedRecord } from '../base/record.ts'
import { type Deadline, log, type Step, send } from '../base/step.ts'
import { CLONE_GONE_AFTER_MS, CLONE_SEARCH_DURATION_MS } from '../base/timing.ts'
import { nameOf } from '../plan/plan.ts'
import type { Blocked, NodeState } from '../state.ts'
import type { CloneState } from './state.ts'

export const initialCloneState = (): CloneState => ({
  provenAt: null,
  suspectedClones: new Map(),
  formerAddresses: null,
})

/**
 * A peer counts as cloned if its old daemon process sends this many gossip updates after a new process with the same
 * key has started. A single update is no proof, because it may have been delayed in the network.
 */
const CLONE_PROOF_UPDATES = 2
const SUSPECTED_CLONES_MAX = 64

/**
 * Whether a starting server is still checking if a machine with the same node key runs at its previous addresses.
 * Without this check, a server booted from a copied disk would start a duplicate of the original's etcd member.
 */
export function isSearchingForClone(
  { clones: { formerAddresses }, addresses }: NodeState,
  now: Millis,
): boolean {
  if (formerAddresses === null || now >= searchEndsAt(formerAddresses)) return false
  return formerAddresses.addresses.some((address) => !addresses.includes(address))
}

const searchEndsAt = ({ at }: NonNullable<CloneState['formerAddresses']>): Millis =>
  millis(at + CLONE_SEARCH_DURATION_MS)

export function cloneDeadlines({ clones: { formerAddresses } }: NodeState, now: Millis): Deadline[] {
  if (formerAddresses === null || now >= searchEndsAt(formerAddresses)) return []
  return [{ at: searchEndsAt(formerAddresses), why: 'nobody answers where this node ran before' }]
}

/** Stops this node from taking part in the cluster, after a handshake proved that another machine has the same key. */
export function handleCloneFound(step: Step, address: string): void {
  const { state } = step
  state.clones.provenAt = step.now
  if (state.blocked !== null) return
  state.blocked = clonedBlock(`another machine (${address}) runs with this node’s identity`)
  log(step, 'warn', 'node.cloned', { address })
}

export const clonedBlock = (message: string): Blocked => ({
  code: 'node.cloned',
  message: `${message}: a disk was cloned, so both machines are excluded from the cluster`,
  hint: 'run `muster reset` on the cloned machine to give it a new identity; the original machine then resumes',
})

/** Returns the error that keeps this node out of the cluster if another machine recently used its key, or else null. */
export const cloneBlock = ({ id, clones: { provenAt } }: NodeState, now: Millis): Blocked | null =>
  provenAt !== null && now - provenAt < CLONE_GONE_AFTER_MS
    ? clonedBlock(`another machine runs with this node’s identity (${id})`)
    : null

/** Whether this node's clone has been gone (reset or powered off) for long enough that this node may resume. */
export const isCloneGone = ({ blocked, clones }: NodeState, now: Millis): boolean =>
  blocked?.code === 'node.cloned' && clones.provenAt !== null && now - clones.provenAt >= CLONE_GONE_AFTER_MS

/** Counts gossip updates from a peer's superseded daemon process. Repeated updates mean that the peer was cloned. */
export function recordSupersededSession(
  step: Step,
  { record }: SignedRecord,
  newerRecord: SignedRecord,
): void {
  const { state, now } = step
  const { suspectedClones } = state.clones
  const previous = suspectedClones.get(record.id)
  const isSameSession = previous?.session === record.session
  if (isSameSession && record.seq <= previous.seq) return

  const updateCount = isSameSession ? previous.updateCount + 1 : 1
  const olderSession = { session: record.session, seq: record.seq, updateCount, at: now }
  setBounded(suspectedClones, record.id, olderSession, SUSPECTED_CLONES_MAX)

  if (updateCount < CLONE_PROOF_UPDATES) return
  if (updateCount === CLONE_PROOF_UPDATES) {
    log(step, 'warn', 'record.clone', { id: record.id, name: record.claim.name })
  }
  // Two machines use the same node key. Tell the one that started first the other's addresses, so that it can verify
  // that it was cloned.
  send(step, record.id, { kind: 'records', records: [newerRecord] })
}

export function cloneProblems(state: NodeState, now: Millis): HostProblem[] {
  const plan = state.durable.certified?.plan ?? null
  return [...state.clones.suspectedClones].flatMap(([id, { updateCount, at }]) => {
    if (updateCount < CLONE_PROOF_UPDATES || now - at >= CLONE_GONE_AFTER_MS) return []
    const advertisedName = state.gossip.records.get(id)?.signed.record.claim.name ?? id
    const nameInPlan = plan === null ? id : nameOf(plan, id)
    const name = nameInPlan === id ? advertisedName : nameInPlan
    return [
      {
        code: `node.cloned.${name}`,
        message: `two machines use the node identity of ${name}, because a disk was copied`,
        hint: 'run `muster reset` on the cloned machine to give it a new identity',
      },
    ]
  })
}
