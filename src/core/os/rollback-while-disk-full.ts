/**
 * Rolls back a new OS image whose trial period has expired while the state disk rejects writes. The image may be what
 * fills the disk.
 *
 * A node that cannot persist its state sends no messages and updates no other component. The rollback is an exception,
 * because it needs no write: the plan already contains the rollout step, and the next boot detects the fallback.
 *
 * Without messages, the node cannot ask the servers to approve its reboot (a permit). It therefore rolls back only if
 * the cluster does not depend on it, which requires both of these conditions:
 * - It has sent nothing for {@link ISOLATED_AFTER_MS}, so its votes, signatures and permits have expired.
 * - It is an agent, or the datastore does not need its member. It is not enough that the member does not respond to
 *   muster, because the member may still answer its peers.
 *
 * locks/isolated.ts explains why no other server goes down at the same time.
 */

import type { Millis } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { ISOLATED_AFTER_MS } from '../base/timing.ts'
import { mayConfigureHost, planOf } from '../consensus/voters.ts'
import type { Event } from '../events.ts'
import { isDatastoreUnaffected, watchDatastoreLeader } from '../locks/isolated.ts'
import type { OsSpec } from '../plan/os.ts'
import { isServer } from '../plan/plan.ts'
import { osPhase } from './os-phase.ts'
import { handleObservedOsState } from './os-rollout-step.ts'

/**
 * Decides whether to roll back a new OS image because the disk is full. Returns the spec for the rollback, or null.
 * @param diskFullSince when the disk first rejected a write
 * @param queuedEvents the events since then, which contain the latest state of the OS, etcd and the mesh
 */
export function rollbackWhileDiskFull(
  step: Step,
  diskFullSince: Millis,
  queuedEvents: readonly Event[],
): OsSpec | null {
  const { state, now } = step

  // Apply only the newest queued report of each kind. The reports stay queued, so applying outdated OS reports on every
  // call could keep restarting the timeout after which the new image is rolled back.
  const osEvent = queuedEvents.findLast((event) => event.kind === 'os')
  const distributionEvent = queuedEvents.findLast((event) => event.kind === 'distribution')
  const meshEvent = queuedEvents.findLast((event) => event.kind === 'mesh')
  if (osEvent?.kind === 'os') handleObservedOsState(step, osEvent.observed)
  if (distributionEvent?.kind === 'distribution') state.distribution = distributionEvent.observed
  if (meshEvent?.kind === 'mesh') state.mesh = meshEvent.observed

  const plan = planOf(state)
  const trial = state.os.observed?.trial ?? null
  if (plan === null || plan.os === null || trial === null || !mayConfigureHost(state)) return null

  watchDatastoreLeader(state, plan, now)
  // The disk is full, so this node cannot take part in the cluster. Evaluate the new OS image as if the machine were
  // unhealthy, even if its last health check passed.
  const unhealthyState = { ...state, os: { ...state.os, healthySince: null } }
  if (now - diskFullSince < ISOLATED_AFTER_MS || osPhase(unhealthyState, plan, now) !== 'failed') return null
  if (isServer(plan, state.id) && !isDatastoreUnaffected(state, plan)) return null

  // Record that this server is about to reboot, so that it does not allow another server to reboot at the same time.
  state.os.selfRollbackAt = now
  // Clear the cached desired state of the OS slots, because this emergency rollback bypasses the cache. The normal
  // desired state is then applied again once the disk accepts writes.
  state.lastSpecs.os = ''

  const { number, isBack, target, policy } = plan.os
  const reason = 'its time on trial is over, and the disk with muster’s state refuses writes'
  return {
    number,
    target: isBack ? null : target,
    window: policy.window,
    step: { kind: 'rollback', attempt: trial, reason },
  }
}
