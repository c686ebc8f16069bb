/** Lets the leader time out a server that is initialising or joining the datastore. */

import { assertNever, type NodeId } from '../base/ids.ts'
import { isKubernetes } from '../base/settings.ts'
import { log, type Step } from '../base/step.ts'
import { INITIALISE_DEADLINE_MS, JOIN_DEADLINE_MS, K3S_DEADLINE_MS } from '../base/timing.ts'
import { isReporting } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { joinersReady, proposeInitialiser } from '../datastore/datastore.ts'
import { mayTimeOut } from '../plan/lock-kinds.ts'
import type { DisruptionLock, Plan } from '../plan/plan.ts'
import { forgetError, watchJoiner } from './settings-rollout.ts'

export function watchHolder(step: Step, plan: Plan): void {
  const { state, now } = step
  const { act } = plan
  if (act === null) {
    state.acts.heldSince = null
    return
  }
  const { kind } = act
  if (!mayTimeOut(kind)) return
  const { heldSince } = state.acts
  if (heldSince === null || heldSince.attempt !== act.attempt) {
    state.acts.heldSince = { attempt: act.attempt, at: now }
    forgetError(step, act.node)
    return
  }
  const error = watchJoiner(step, plan, act)
  // Servers join etcd one at a time. If this join keeps failing and another server is waiting, abort it before its
  // timeout.
  const isInTheWay = act.kind === 'join' && error !== null && othersWait(step, plan, act.node)
  if (!isInTheWay && now - heldSince.at < patienceWith(step, plan, act)) return
  state.acts.heldSince = null
  switch (kind) {
    case 'initialise':
      if (!proposeInitialiser(step, plan)) return
      break
    case 'join':
      propose(step, { kind: 'abort', node: act.node, attempt: act.attempt })
      break
    default:
      assertNever(kind)
  }
  log(step, 'warn', 'act.given-up', { act: act.kind, node: act.node, attempt: act.attempt })
}

const othersWait = (step: Step, plan: Plan, holder: NodeId): boolean =>
  joinersReady(step, plan).some(({ id }) => id !== holder)

/** Returns the timeout for creating or joining the datastore. It is shorter for an unreachable or blocked server. */
function patienceWith({ state, now }: Step, plan: Plan, act: DisruptionLock): number {
  const deadline = act.kind === 'initialise' ? INITIALISE_DEADLINE_MS : JOIN_DEADLINE_MS
  if (!isReporting(state, act.node, now)) return deadline
  return isKubernetes(plan.settings.distribution) ? K3S_DEADLINE_MS : 2 * deadline
}
