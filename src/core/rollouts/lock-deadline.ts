/**
 * Lets the leader time out a server that is initialising or joining the datastore.
 *
 * That server holds the disruption lock (`act`), and `attempt` is the ID of the lock.
 */

import { assertNever, type NodeId } from '../base/ids.ts'
import { isKubernetes } from '../base/settings.ts'
import { log, type Step } from '../base/step.ts'
import {
  DATASTORE_INIT_TIMEOUT_MS,
  DATASTORE_JOIN_TIMEOUT_MS,
  K3S_STARTUP_TIMEOUT_MS,
} from '../base/timing.ts'
import { isReporting } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { joinersReady, proposeInitialiser } from '../datastore/datastore.ts'
import { mayLockTimeOut } from '../plan/lock-kinds.ts'
import type { DisruptionLock, Plan } from '../plan/plan.ts'
import { clearJoinError, watchJoiner } from './settings-rollout.ts'

export function watchLockHolder(step: Step, plan: Plan): void {
  const { state, now } = step
  const { act: lock } = plan
  if (lock === null) {
    state.locks.heldSince = null
    return
  }

  const { kind } = lock
  if (!mayLockTimeOut(kind)) return

  const { heldSince } = state.locks
  if (heldSince === null || heldSince.attempt !== lock.attempt) {
    state.locks.heldSince = { attempt: lock.attempt, at: now }
    clearJoinError(step, lock.node)
    return
  }

  const error = watchJoiner(step, plan, lock)
  // Servers join etcd one at a time. If this join keeps failing and another server is waiting, abort it before its
  // timeout.
  const blocksOtherJoins =
    lock.kind === 'join' && error !== null && areOthersWaitingToJoin(step, plan, lock.node)
  if (!blocksOtherJoins && now - heldSince.at < lockTimeoutMs(step, plan, lock)) return

  state.locks.heldSince = null
  switch (kind) {
    case 'initialise':
      if (!proposeInitialiser(step, plan)) return
      break
    case 'join':
      propose(step, { kind: 'abort', node: lock.node, attempt: lock.attempt })
      break
    default:
      assertNever(kind)
  }
  log(step, 'warn', 'act.given-up', { act: lock.kind, node: lock.node, attempt: lock.attempt })
}

const areOthersWaitingToJoin = (step: Step, plan: Plan, holder: NodeId): boolean =>
  joinersReady(step, plan).some(({ id }) => id !== holder)

/** Returns the timeout for creating or joining the datastore. It is shorter for an unreachable or blocked server. */
function lockTimeoutMs({ state, now }: Step, plan: Plan, lock: DisruptionLock): number {
  const baseTimeoutMs = lock.kind === 'initialise' ? DATASTORE_INIT_TIMEOUT_MS : DATASTORE_JOIN_TIMEOUT_MS
  if (!isReporting(state, lock.node, now)) return baseTimeoutMs
  return isKubernetes(plan.settings.distribution) ? K3S_STARTUP_TIMEOUT_MS : 2 * baseTimeoutMs
}
