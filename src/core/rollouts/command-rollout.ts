/**
 * Schedules `muster run --all`. An offline machine is skipped for now, and runs the command when it returns.
 *
 * The plan stores such a rollout as `errand`, and the disruption lock as `act`.
 */

import type { NodeId } from '../base/ids.ts'
import { log, type StateAt, type Step } from '../base/step.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { handOverLeadership } from '../guarded-commands/queue.ts'
import { guardedCommandError } from '../plan/changes/guarded-command.ts'
import { unfinishedCommands } from '../plan/command-rollout.ts'
import { isOsUnderWay } from '../plan/os.ts'
import { isServer, type Plan } from '../plan/plan.ts'
import { isRestoreDue } from '../plan/rollback-restore.ts'
import { type Rollout, rolloutOf } from '../plan/rollout.ts'
import { isNodeAwaited, isNodeReady, stageText } from './node-reports.ts'
import { failuresSince, retryingFirst } from './retry.ts'
import { nextRolloutNode, type RolloutStrategy } from './rollout-steps.ts'

/** Proposes the rollout's next change. Returns a description of the pending work, or null if other work may start. */
export function advanceCommandRollout(step: Step, plan: Plan): string | null {
  const rollout = rolloutOf(plan, 'command')
  if (rollout === null) return null

  const { number, left: remainingNodes, state } = rollout
  const pendingWork = 'a command to have run on all machines'
  if (remainingNodes.length === 0) {
    log(step, 'info', 'errand.everywhere', { number })
    propose(step, { kind: 'errand-done', number })
    return pendingWork
  }

  // Let an OS rollback restore the datastore first, because no machine may be healthy until then.
  if (state !== 'running' || isRestoreDue(plan)) return null
  const commandNumber = commandToRun(step, plan)
  if (commandNumber !== number) {
    propose(step, { kind: 'errand-switch', number: commandNumber })
    return pendingWork
  }

  // Choose the next machine for `muster run --all` as if no OS upgrades were running. The command still waits for the
  // running upgrades, but it then counts as pending, so that no new upgrade starts ahead of it.
  const planWithoutOsSteps = { ...plan, os: plan.os && { ...plan.os, under: [] } }
  const node = nextRolloutNode(
    step,
    planWithoutOsSteps,
    commandRolloutStrategy(step, planWithoutOsSteps, rollout),
  )
  if (node === undefined) return null

  if (isOsUnderWay(plan)) return pendingWork
  if (node === step.state.id && plan.voters.length > 1) handOverLeadership(step, plan)
  else propose(step, { kind: 'errand', node })
  return pendingWork
}

/**
 * Returns the number of the oldest command that a ready machine has left, so that a returning agent runs its missed
 * commands in order. A command whose last agent was removed is chosen too, which ends it. The default is the newest.
 */
function commandToRun(view: StateAt, plan: Plan): number {
  const commands = unfinishedCommands(plan)
  const dueCommand = commands.find(
    ({ left: remainingNodes }) =>
      remainingNodes.length === 0 || remainingNodes.some((id) => isNodeReady(view, plan, id)),
  )
  return (dueCommand ?? commands.at(-1))?.number ?? 0
}

export function commandRolloutStrategy(view: StateAt, plan: Plan, rollout: Rollout): RolloutStrategy {
  const { left: remainingNodes, acceptDowntime } = rollout
  const servers = remainingNodes.filter((id) => isServer(plan, id) && isNodeAwaited(view, id))
  const failedNodes = failuresSince(plan, 'run-all', ['run-failed', 'errand-halt'])

  return retryingFirst(view, plan, failedNodes, {
    rollout,
    nextRole: servers.length > 0 ? 'servers' : 'agents',
    waitingNodes: remainingNodes,
    servers,
    waitReasonOf: (id) => findWaitReason(view, plan, id, acceptDowntime),
    inProgress: [],
    unreachedNodes: [],
    stepTimeoutMs: plan.errand?.timeoutMs ?? 0,
    // The leader need not detect errors in `muster run --all`, because each machine reports its own result.
    errorOf: () => null,
    stepEndOf: () => null,
  })
}

function findWaitReason(view: StateAt, plan: Plan, id: NodeId, acceptDowntime: boolean): string | null {
  if (!isAlive(view.state, id, view.now)) return 'is unreachable, and follows once it is back'
  if (!isNodeReady(view, plan, id)) return `is not ready: ${stageText(view, plan, id)}`

  // Check the other preconditions as if the disruption lock were free. Waiting for the lock is reported elsewhere.
  const planWithoutLock = { ...plan, act: null }
  return guardedCommandError(planWithoutLock, { node: id, origin: id, acceptDowntime })?.message ?? null
}
