/**
 * Derives this machine's phase in an OS upgrade from the plan, the slots and the machine's health, so that a restarted
 * daemon continues at the same point.
 *
 *                         the step can be cancelled                 the new image runs
 *         idle ──▶ staging ──▶ staged ──▶ drained ══reboot══▶ trial ──▶ proven ──▶ arrived ──▶ landed ──▶ idle
 *                     │           │          │                  │
 *                     └───────────┴──────────┤                  └──▶ failed ══reboot══▶ fallen ──▶ idle
 *                                            ▼
 *                                       called-off ──▶ declined ──▶ idle
 *
 * - A rollback to the previous image needs no trial boot: drained ══reboot══▶ arrived.
 * - A power cut while the node is drained boots the new image, although no reboot was requested.
 * - If an operator ends the rollout step during a trial, the image is kept once it is healthy, because a reboot needs a
 *   step. If a power cut booted it and the rollout was aborted, the next boot uses the previous image (`disowned`).
 *
 * A server needs a permit to drain, to reboot, and to roll back a trial, which is also a reboot (rule 6 of
 * docs/protocol.md). It goes down only in its maintenance window, except to roll back an unhealthy image.
 */

import type { Millis } from '../base/ids.ts'
import { CHECK_QUORUM_TIMEOUT_MS, OS_HEALTHY_AFTER_MS, REBOOT_PERMIT_TTL_MS } from '../base/timing.ts'
import { isLeader } from '../consensus/voters.ts'
import { hasDeclined } from '../locks/permits.ts'
import type { LockStep } from '../locks/state.ts'
import {
  bootsDesiredImage,
  isImageOf,
  type ObservedOsState,
  type OsRollout,
  osRolloutStepOf,
} from '../plan/os.ts'
import type { Plan } from '../plan/plan.ts'
import { isDistributionHeldBack } from '../plan/rollback-restore.ts'
import { servingFailure } from '../serving/state.ts'
import type { NodeState } from '../state.ts'
import { machineHealthError } from './machine-health.ts'
import type { OsState, ReachedMembers } from './state.ts'

export const initialOsState = (reached: ReachedMembers | null): OsState => ({
  observed: null,
  hasNoSlots: false,
  trialSince: null,
  healthySince: null,
  rebootRequest: null,
  leaderless: null,
  datastoreLeaderless: null,
  selfRollbackAt: null,
  reached,
})

export type OsPhase =
  | 'idle'
  | 'staging'
  /** The image is in the inactive slot, and the node can be drained. */
  | 'staged'
  /** The node is drained, and the new image boots next. */
  | 'drained'
  /** The maintenance window has closed or the rollout was aborted, so the machine undoes its preparations to reboot. */
  | 'called-off'
  /** The machine has signed that it postpones its rollout step. */
  | 'declined'
  /** The new image runs, but is not the boot default yet. */
  | 'trial'
  /** The new image has passed its health checks, and can become the boot default. */
  | 'proven'
  /**
   * The new image failed its trial boot. A server now needs the other servers' approval to reboot into the old image.
   */
  | 'failed'
  /** The machine runs the OS image of an aborted rollout, and returns to its previous image at the next boot. */
  | 'disowned'
  /** The machine has fallen back to its previous image. */
  | 'fallen'
  /** The machine runs the desired image, but has not been healthy for long enough yet. */
  | 'arrived'
  /** The machine runs the desired image and is healthy, so its rollout step can end. */
  | 'landed'

export function osPhase(state: NodeState, plan: Plan, now: Millis): OsPhase {
  const { observed } = state.os
  const { os } = plan
  const rolloutStep = osRolloutStepOf(plan, state.id)

  if (observed === null) return 'idle'
  if (observed.trial !== null) return trialPhase(state, plan, observed, now)
  if (os === null || rolloutStep === null) return 'idle'

  const { attempt: stepId } = rolloutStep
  if (observed.fallback?.attempt === stepId) return 'fallen'
  if (bootsDesiredImage(os, observed.booted)) return isSteadilyHealthy(state, now) ? 'landed' : 'arrived'
  if (hasDeclined(state, plan, stepId)) return 'declined'
  if (isStepCancelled(state, os, observed, stepId, now)) return 'called-off'
  if (observed.drained === stepId) return 'drained'
  return isImageStaged(os, observed) ? 'staged' : 'staging'
}

const PHASES_BEFORE_REBOOT: ReadonlySet<OsPhase> = new Set([
  'staging',
  'staged',
  'drained',
  'called-off',
  'declined',
])

export const isBeforeReboot = (phase: OsPhase): boolean => PHASES_BEFORE_REBOOT.has(phase)

/** Returns the disruptive operation that this machine is ready for, and for which a server needs a permit. */
export function osStepNeedingPermit(state: NodeState, plan: Plan, now: Millis): LockStep | null {
  // If an OS rollback also restores an etcd snapshot, reboot only after Kubernetes has been stopped. Otherwise the
  // older Kubernetes would start at boot, on data from the newer version.
  const isStopping = isDistributionHeldBack(state, plan) && state.distribution.running

  switch (osPhase(state, plan, now)) {
    case 'staged':
      return isSnapshotTaken(state, plan) ? 'drain' : null
    case 'drained':
      return isStopping ? null : 'reboot'
    case 'failed':
      return isStopping ? null : 'rollback'
    default:
      return null
  }
}

/** Whether the rollout needs no datastore snapshot, or a server has taken it. A rollback (`isBack`) needs none. */
const isSnapshotTaken = ({ distribution }: NodeState, { os }: Plan): boolean =>
  os === null ||
  os.isBack ||
  os.snapshot === null ||
  os.snapshot.node !== null ||
  distribution.snapshot === os.snapshot.name

/** Whether the image to boot is in a slot: the rollout's image, or for a rollback (`isBack`) the previous image. */
export const isImageStaged = (os: OsRollout, observed: ObservedOsState): boolean =>
  os.isBack ? observed.isReversible || observed.trial !== null : observed.staged === os.number

/** Whether the machine has been healthy for OS_HEALTHY_AFTER_MS, and passes the serving checks of a trial boot. */
export const isSteadilyHealthy = (state: NodeState, now: Millis): boolean =>
  state.os.healthySince !== null &&
  now - state.os.healthySince >= OS_HEALTHY_AFTER_MS &&
  hasPassedServingCheck(state)

/**
 * Whether a machine that is test-booting a new OS image has passed its pod and network checks. Always true at other
 * times (rule 17 of docs/protocol.md).
 */
const hasPassedServingCheck = (state: NodeState): boolean =>
  state.os.observed?.trial == null || servingFailure(state) === null

/**
 * Whether to cancel this machine's OS upgrade, because the maintenance window has closed or the rollout was aborted.
 * Returns false if a reboot was just requested, because the machine may already be shutting down.
 */
function isStepCancelled(
  { os: { rebootRequest } }: NodeState,
  { policy, state }: OsRollout,
  { isInWindow }: ObservedOsState,
  stepId: number,
  now: Millis,
): boolean {
  // Check the maintenance window only if one is configured. A daemon that has just started always reports the window as
  // closed, which would otherwise cancel the upgrade.
  const isOutsideWindow = policy.window !== null && !isInWindow
  if (!isOutsideWindow && state !== 'aborted') return false

  return rebootRequest?.attempt !== stepId || now - rebootRequest.at >= REBOOT_PERMIT_TTL_MS
}

// --- trial boots -------------------------------------------------------------------------------------------

function trialPhase(state: NodeState, plan: Plan, observed: ObservedOsState, now: Millis): OsPhase {
  const isAbortedImage = isAbortedImageBootedUnplanned(observed, plan)
  if (isSteadilyHealthy(state, now) && reachesMajority(state) && !observed.isLeaving && !isAbortedImage) {
    return isImageRolledBack(state, plan, observed) ? 'trial' : 'proven'
  }

  if (osRolloutStepOf(plan, state.id) === null) return isAbortedImage ? 'disowned' : 'trial'
  return trialBootError(state, plan, now) === null ? 'trial' : 'failed'
}

/**
 * Whether this node is the leader, or has heard from the leader at least {@link CHECK_QUORUM_TIMEOUT_MS} after becoming
 * healthy. A leader without a majority steps down within that time, so this proves contact with a majority of servers.
 */
function reachesMajority(state: NodeState): boolean {
  const { os, replication } = state
  return (
    isLeader(state) ||
    (os.healthySince !== null && replication.leaderLastSeenAt - os.healthySince >= CHECK_QUORUM_TIMEOUT_MS)
  )
}

/**
 * Returns why the OS image that is being test-booted must be rolled back, or null. An unhealthy image normally gets a
 * grace period, but not if it belongs to an earlier, cancelled upgrade.
 */
export function trialBootError(state: NodeState, plan: Plan, now: Millis): string | null {
  const { observed, healthySince, trialSince } = state.os
  const { os } = plan
  const rolloutStep = osRolloutStepOf(plan, state.id)
  if (os === null || observed === null || rolloutStep === null) return null

  const isAbortedImage = isAbortedImageBootedUnplanned(observed, plan)
  const isRejected = observed.isLeaving || isAbortedImage
  if (isLeftoverTrial(os, rolloutStep.attempt, { ...observed.booted, trial: observed.trial })) {
    return isRejected || healthySince === null || !hasPassedServingCheck(state)
      ? 'its turn was ended, and another image is to run'
      : null
  }

  if (isAbortedImage) return ROLLOUT_ABORTED_REASON
  if (!isRejected && !isTrialOverdue(trialSince, os, now)) return null

  const minutes = Math.round(os.policy.healthDeadlineMs / 60_000)
  return `not healthy ${minutes} minute${minutes === 1 ? '' : 's'} after its boot: ${machineHealthError(state, plan)}`
}

export const ROLLOUT_ABORTED_REASON = 'the rollout was given up before this machine went down for it'

const isTrialOverdue = (trialSince: Millis | null, { policy }: OsRollout, now: Millis): boolean =>
  trialSince !== null && now - trialSince >= policy.healthDeadlineMs

/** Whether the OS image that is being test-booted is left over from an earlier upgrade, and is no longer desired. */
export const isLeftoverTrial = (
  { target, isBack }: OsRollout,
  stepId: number,
  { trial, digest }: { readonly trial: number | null; readonly digest: string | null },
): boolean => trial !== stepId && (isBack || !isImageOf(target, digest))

/** Whether an unplanned reboot, such as a power cut, started the OS image of an aborted rollout. */
const isAbortedImageBootedUnplanned = ({ isOrdered }: ObservedOsState, { os }: Plan): boolean =>
  os?.state === 'aborted' && !isOrdered

/**
 * Whether this node still runs an OS image that the plan lists as rolled back on this node. That image must not become
 * the boot default, or the node could not return to its previous image.
 */
const isImageRolledBack = ({ id }: NodeState, { os }: Plan, { booted }: ObservedOsState): boolean =>
  os?.isBack === true && os.moved.includes(id) && isImageOf(os.target, booted.digest)
