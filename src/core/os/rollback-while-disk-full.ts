/**
 * A node whose disk refuses writes sends nothing and gives no orders, except to give up an image on trial
 * whose time is over: that may be what fills the disk. Nothing needs to be on disk first: the plan has this
 * machine's turn, and the next boot sees that another image runs than the armed one.
 *
 * Nobody can permit it, so the others must do without this server:
 * - It was silent for {@link ISOLATED_MS}: none of its votes, signatures and permits counts any more.
 * - It is an agent, or its datastore does without it. A server whose datastore does not answer stays: it may
 *   answer the others.
 *
 * Why no other server goes down meanwhile: isolated.ts.
 */

import type { Millis } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { ISOLATED_MS } from '../base/timing.ts'
import { mayGiveHostOrders, planOf } from '../consensus/voters.ts'
import type { Event } from '../events.ts'
import { isDatastoreUnaffected, watchDatastoreLeader } from '../locks/isolated.ts'
import type { OsOrder } from '../plan/os.ts'
import { isServer } from '../plan/plan.ts'
import { osPhase } from './os-phase.ts'
import { takeOsFacts } from './os-rollout-step.ts'

/**
 * @param since when the disk first refused a write
 * @param waiting events for later; the host's facts among them count already
 */
export function rollbackWhileDiskFull(step: Step, since: Millis, waiting: readonly Event[]): OsOrder | null {
  const { state, now } = step
  // Each has the whole state. An earlier one would restart the trial at each check.
  const os = waiting.findLast((event) => event.kind === 'os')
  const distribution = waiting.findLast((event) => event.kind === 'distribution')
  const mesh = waiting.findLast((event) => event.kind === 'mesh')
  if (os?.kind === 'os') takeOsFacts(step, os.facts)
  if (distribution?.kind === 'distribution') state.distribution = distribution.facts
  if (mesh?.kind === 'mesh') state.mesh = mesh.facts
  const plan = planOf(state)
  const trial = state.os.facts?.trial ?? null
  if (plan === null || plan.os === null || trial === null || !mayGiveHostOrders(state)) return null
  watchDatastoreLeader(state, plan, now)
  // Nobody hears this machine: it is not healthy.
  const unwell = { ...state, os: { ...state.os, wellSince: null } }
  if (now - since < ISOLATED_MS || osPhase(unwell, plan, now) !== 'failed') return null
  if (isServer(plan, state.id) && !isDatastoreUnaffected(state, plan)) return null
  // It may be going down when the disk recovers, and must permit nobody then.
  state.os.selfRollbackAt = now
  // The host gets its current order once the disk recovers.
  state.lastOrders.os = ''
  const { number, isBack, target, policy } = plan.os
  const reason = 'its time on trial is over, and the disk with muster’s state refuses writes'
  return {
    number,
    target: isBack ? null : target,
    window: policy.window,
    step: { kind: 'rollback', attempt: trial, reason },
  }
}
