/**
 * Queues `muster run` commands that wait for the disruption lock. The queue is kept only in the leader's memory:
 * waiting commands repeat their requests, so a new leader rebuilds it.
 */

import type { Millis, NodeId } from '../base/ids.ts'
import { log, type Step } from '../base/step.ts'
import { GUARDED_COMMAND_POLL_TIMEOUT_MS } from '../base/timing.ts'
import { transferLeadership } from '../consensus/election.ts'
import { isAlive, reportedStatusOf } from '../consensus/heartbeats.ts'
import { isProposed, propose } from '../consensus/replication.ts'
import { hasUncountedVoter, quorumShortfallIfDown } from '../locks/reboot-preview.ts'
import { describeNextServerChange, pickNextLeader } from '../membership/server-replacement.ts'
import {
  type GuardedCommandError,
  guardedCommandError,
  isRebootRecorded,
  leaderLockError,
  temporaryCommandError,
} from '../plan/changes/guarded-command.ts'
import type { Command } from '../plan/commands.ts'
import { type DisruptionLock, isServer, nameOf, type Plan } from '../plan/plan.ts'
import { isRestoreDue } from '../plan/rollback-restore.ts'
import { lockLabel } from '../plan/vocabulary.ts'
import type { NodeState } from '../state.ts'

type LockRequest = Extract<Command, { verb: 'act-run' }>

/** Returns why the node cannot take the disruption lock, or null. If the reason is temporary, the node is queued. */
export function commandLockError(
  step: Step,
  plan: Plan,
  { acceptDowntime }: LockRequest,
  node: NodeId,
): GuardedCommandError | null {
  const { state, now } = step
  dropStaleRequests(state, now)

  const waitReason = startError(step, plan, node, acceptDowntime) ?? queueError(state, plan, node)
  const leaderReason = waitReason === null ? leaderLockError(plan, node, state.id) : null
  const error = waitReason ?? leaderReason

  if (error === null) state.lockQueue.delete(node)
  else if (error.isTemporary) state.lockQueue.set(node, { at: now, acceptDowntime })
  if (leaderReason !== null) handOverLeadership(step, plan)
  return error
}

function dropStaleRequests({ lockQueue }: NodeState, now: Millis): void {
  for (const [id, { at: polledAt }] of lockQueue) {
    if (now - polledAt >= GUARDED_COMMAND_POLL_TIMEOUT_MS) lockQueue.delete(id)
  }
}

/**
 * Returns why a node's `muster run` command cannot start now, or null. The caller must also check that the command is
 * first in the queue, and that the node is not the leader.
 */
function startError(
  step: Step,
  plan: Plan,
  node: NodeId,
  acceptDowntime: boolean,
): GuardedCommandError | null {
  const { state, now } = step
  const { act: lock, datastore, settings } = plan

  if (lock !== null) {
    return {
      ...temporaryCommandError(holderText(state, plan, lock, now)),
      hint: `wait until the lock is released; if the lock holder is stuck, run \`muster lock break ${lock.attempt}\``,
    }
  }

  const error = guardedCommandError(plan, { node, origin: node, acceptDowntime })
  if (error !== null) return error
  if (describeNextServerChange(step, plan) !== null) {
    return temporaryCommandError('a lost server is being replaced')
  }
  // The node may not become healthy before the restore, and would then keep the lock that the restore needs.
  if (isRestoreDue(plan)) {
    return temporaryCommandError('a rollback is about to restore the datastore from a snapshot')
  }

  if (!isServer(plan, node)) return null
  if (settings.distribution !== 'none' && !datastore.members.includes(node)) {
    return temporaryCommandError(`${nameOf(plan, node)} is not a member of the datastore yet`)
  }

  if (hasUncountedVoter(step, plan)) return temporaryCommandError('another server is joining the datastore')
  const shortfall = acceptDowntime ? null : quorumShortfallIfDown(step, plan, node)
  return shortfall === null
    ? null
    : temporaryCommandError(
        `without ${nameOf(plan, node)} there is no healthy majority; unreachable or not healthy: ${shortfall.unhealthyNames.join(', ')}`,
      )
}

/** Describes who holds the disruption lock. Keep "act N " in the text, because released clients parse it. */
function holderText(state: NodeState, plan: Plan, lock: DisruptionLock, now: Millis): string {
  const suffix = isAlive(state, lock.node, now) ? '' : ', and is unreachable'
  return `${nameOf(plan, lock.node)} holds the disruption lock: act ${lock.attempt} (${lockLabel(lock.kind)})${suffix}`
}

function queueError({ lockQueue }: NodeState, plan: Plan, node: NodeId): GuardedCommandError | null {
  const [firstNode] = lockQueue.keys()
  return firstNode === undefined || firstNode === node
    ? null
    : temporaryCommandError(`${nameOf(plan, firstNode)} is ahead in the queue for the disruption lock`)
}

/**
 * Describes the next queued `muster run` command if nothing but running agent updates delays it. The leader then starts
 * no further updates, so that a long rollout cannot starve the command.
 */
export function guardedCommandDue(step: Step, plan: Plan): string | null {
  const { state, now } = step
  if (state.lockQueue.size === 0) return null

  dropStaleRequests(state, now)
  const [firstEntry] = state.lockQueue
  if (firstEntry === undefined) return null

  const [node, { acceptDowntime }] = firstEntry
  const { os, rollout } = plan
  const planWithoutAgentSteps = {
    ...plan,
    os: os && { ...os, under: [] },
    rollout: rollout && { ...rollout, under: [] },
  }
  const isFree = startError(step, planWithoutAgentSteps, node, acceptDowntime) === null
  return isFree ? `${nameOf(plan, node)} to run its command` : null
}

export function handOverLeadership(step: Step, plan: Plan): void {
  const { state, now } = step
  const successor = pickNextLeader(state, plan, now, () => true)
  if (successor === null) return

  log(step, 'info', 'errand.hands-over', { successor })
  transferLeadership(step, successor)
}

export const forgetGuardedCommands = ({ lockQueue }: NodeState): void => lockQueue.clear()

/** Adds a history entry for each server that rebooted without the disruption lock. */
export function recordUnguardedReboots(step: Step, plan: Plan): void {
  const { state } = step
  for (const { id, role } of plan.members) {
    if (role !== 'server') continue

    const localRebootIndex = state.durable.boot?.unguarded ?? null
    const rebootIndex = id === state.id ? localRebootIndex : (reportedStatusOf(state, id)?.unguarded ?? null)
    if (rebootIndex === null || isRebootRecorded(plan, id, rebootIndex)) continue
    if (isProposed(state, ({ kind }) => kind === 'unguarded')) return

    log(step, 'warn', 'server.rebooted-unguarded', { node: id })
    propose(step, { kind: 'unguarded', node: id, since: rebootIndex })
  }
}
