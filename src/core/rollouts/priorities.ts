/**
 * What the leader does next, in the order of {@link PRIORITIES}: all that takes a server down, adds or
 * removes one needs the plan's one act. Removals and people's commands take the act themselves; their lines
 * only hold back those below.
 */

import type { Step } from '../base/step.ts'
import { tellAhead } from '../consensus/heartbeats.ts'
import { isProposed } from '../consensus/replication.ts'
import { isLeader, planOf } from '../consensus/voters.ts'
import { beginDatastore, nameJoiner } from '../datastore/datastore.ts'
import { followLatency } from '../datastore/etcd-heartbeat.ts'
import { forgetGuardedCommands, guardedCommandDue, watchReboots } from '../guarded-commands/queue.ts'
import { takeLockResult } from '../locks/lock-result.ts'
import { serversChange } from '../membership/server-replacement.ts'
import type { Plan } from '../plan/plan.ts'
import { ROLLOUT_KINDS } from '../plan/rollout.ts'
import type { NodeState } from '../state.ts'
import { nextGuardedCommand } from './command-rollout.ts'
import { watchHolder } from './lock-deadline.ts'
import { nextImage } from './os-rollout.ts'
import { forgetRolloutSteps } from './rollout-steps.ts'
import { nextSettings } from './settings-rollout.ts'
import { watchRollout } from './strategies.ts'

/** Each proposes what is due, and returns it as text after 'waits for': the lines below wait. */
const PRIORITIES: readonly ((step: Step, plan: Plan) => string | null)[] = [
  // Before the datastore starts, a new heartbeat restarts nothing.
  followLatency,
  // Without a datastore no node proves healthy, so no other act would end.
  beginDatastore,
  // Until lost servers are replaced, no other can join the datastore, and too few are left to spare one.
  serversChange,
  // A server that the datastore lacks comes before one that leaves it for a while.
  nameJoiner,
  // A person waits for a command; a rollout can wait.
  guardedCommandDue,
  nextGuardedCommand,
  // New settings are for the running version. An image may bring another, which may need others.
  nextSettings,
  nextImage,
]

export function tickPriorities(step: Step): void {
  const { state } = step
  const plan = planOf(state)
  if (plan === null || !isLeader(state)) {
    for (const kind of ROLLOUT_KINDS) forgetRolloutSteps(state.rollouts[kind])
    forgetGuardedCommands(state)
    state.heartbeatChange = null
    return
  }
  if (!isChanging(state)) proceed(step, plan)
  watchReboots(step, plan)
}

/** While another change is pending: decide on the next plan. */
const isChanging = (state: NodeState): boolean =>
  isProposed(state, ({ kind }) => kind !== 'lead' && kind !== 'admit')

function proceed(step: Step, plan: Plan): void {
  if (takeLockResult(step, plan)) return
  if (step.state.shutdown !== null) {
    // No turn begins, and one that has begun gets its whole time again afterwards.
    for (const kind of ROLLOUT_KINDS) forgetRolloutSteps(step.state.rollouts[kind])
    step.state.acts.heldSince = null
    return
  }
  watchHolder(step, plan)
  if (isChanging(step.state) || ROLLOUT_KINDS.some((kind) => watchRollout(step, plan, kind))) return
  const ahead = plan.act === null ? firstDue(step, plan) : null
  tellAhead(step.state, plan.os?.state === 'running' ? ahead : null)
}

function firstDue(step: Step, plan: Plan): string | null {
  for (const line of PRIORITIES) {
    const due = line(step, plan)
    if (due !== null) return due
  }
  return null
}
