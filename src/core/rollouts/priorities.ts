/**
 * Chooses the leader's next operation by {@link PRIORITIES}, because only one can hold the disruption lock at a time.
 * Server removals and `muster run` are started elsewhere, and are listed only so that less urgent work waits for them.
 */

import type { Step } from '../base/step.ts'
import { setRolloutWaitReason } from '../consensus/heartbeats.ts'
import { isProposed } from '../consensus/replication.ts'
import { isLeader, planOf } from '../consensus/voters.ts'
import { beginDatastore, proposeJoiner } from '../datastore/datastore.ts'
import { adaptEtcdHeartbeat } from '../datastore/etcd-heartbeat.ts'
import {
  forgetGuardedCommands,
  guardedCommandDue,
  recordUnguardedReboots,
} from '../guarded-commands/queue.ts'
import { proposeLockRelease } from '../locks/lock-result.ts'
import { describeNextServerChange } from '../membership/server-replacement.ts'
import type { Plan } from '../plan/plan.ts'
import { ROLLOUT_KINDS, rolloutOf } from '../plan/rollout.ts'
import type { NodeState } from '../state.ts'
import { advanceCommandRollout } from './command-rollout.ts'
import { deferRollouts } from './deferral.ts'
import { watchLockHolder } from './lock-deadline.ts'
import { advanceOsRollout } from './os-rollout.ts'
import { resetRolloutStepTimes } from './rollout-steps.ts'
import { advanceSettingsRollout } from './settings-rollout.ts'
import { watchRollout } from './strategies.ts'

/**
 * The operations that the leader can start, most urgent first. Each function describes its pending work, or returns
 * null to let the next one run.
 */
const PRIORITIES: readonly ((step: Step, plan: Plan) => string | null)[] = [
  // Tune the etcd heartbeat first, because changing it after etcd has started requires a restart.
  adaptEtcdHeartbeat,
  // Create etcd before any maintenance operation. Those wait for healthy nodes, and no node is healthy without etcd.
  beginDatastore,
  // Replace failed servers before joins and rollouts, because until then no server can join etcd or safely restart.
  describeNextServerChange,
  // Add missing servers to the datastore before taking any server down.
  proposeJoiner,
  // `muster run` commands come before rollouts, because an operator is waiting for them.
  guardedCommandDue,
  advanceCommandRollout,
  // Settings rollouts come before OS rollouts, because a new OS image may contain a different Kubernetes version.
  advanceSettingsRollout,
  advanceOsRollout,
]

export function tickPriorities(step: Step): void {
  const { state } = step
  const plan = planOf(state)
  if (plan === null || !isLeader(state)) {
    for (const kind of ROLLOUT_KINDS) resetRolloutStepTimes(state.rollouts[kind])
    forgetGuardedCommands(state)
    state.heartbeatChange = null
    return
  }

  if (!hasUncommittedChange(state)) startNextOperation(step, plan)
  recordUnguardedReboots(step, plan)
}

/**
 * Whether a change to the cluster state is still uncommitted. The leader starts no new work until it commits. The
 * entries for an election (`lead`) and for a new member (`admit`) do not count.
 */
const hasUncommittedChange = (state: NodeState): boolean =>
  isProposed(state, ({ kind }) => kind !== 'lead' && kind !== 'admit')

function startNextOperation(step: Step, plan: Plan): void {
  if (proposeLockRelease(step, plan)) return

  if (step.state.shutdown !== null) {
    // During a cluster shutdown no rollout step starts, and the timeouts of running steps are reset.
    for (const kind of ROLLOUT_KINDS) resetRolloutStepTimes(step.state.rollouts[kind])
    step.state.locks.heldSince = null
    return
  }

  watchLockHolder(step, plan)
  if (hasUncommittedChange(step.state) || ROLLOUT_KINDS.some((kind) => watchRollout(step, plan, kind))) return
  if (deferRollouts(step, plan)) return

  const pendingWork = plan.act === null ? runMostUrgent(step, plan) : null
  const isOfInterest =
    rolloutOf(plan, 'image')?.state === 'running' || step.state.heartbeats.view.idle !== undefined
  setRolloutWaitReason(step.state, isOfInterest ? pendingWork : null)
}

function runMostUrgent(step: Step, plan: Plan): string | null {
  for (const operation of PRIORITIES) {
    const pendingWork = operation(step, plan)
    if (pendingWork !== null) return pendingWork
  }
  return null
}
