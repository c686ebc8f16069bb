/**
 * How far this machine is with booting another image. Derived from the plan, the slots and the machine's
 * health, so a restarted daemon goes on at the same point.
 *
 *                         the turn can be called off                the new image runs
 *         idle ──▶ staging ──▶ staged ──▶ drained ══reboot══▶ trial ──▶ proven ──▶ arrived ──▶ landed ──▶ idle
 *                     │           │          │                  │
 *                     └───────────┴──────────┤                  └──▶ failed ══reboot══▶ fallen ──▶ idle
 *                                            ▼
 *                                       called-off ──▶ declined ──▶ idle
 *
 * - **A rollback** to the image before needs no trial: drained ══reboot══▶ arrived.
 * - **A power cut** while drained boots the new image without an order.
 * - **A person ends the turn** of a trial: it is kept once healthy, because a reboot needs a turn. If the
 *   rollout was given up, the image is disowned: the next boot is the image before.
 *
 * A server needs a permit to drain, to reboot, and to give up a trial, which is a reboot too (rule 6). It
 * goes down only in its maintenance window, except to give up a sick image.
 */

import type { Millis } from '../base/ids.ts'
import { LEADER_QUORUM_MS, OS_STEADY_MS, REBOOT_PERMIT_MS } from '../base/timing.ts'
import { isLeader } from '../consensus/voters.ts'
import type { LastingCondition } from '../locks/isolated.ts'
import { hasDeclined, type LockStep } from '../locks/permits.ts'
import { bootsWantedImage, isImageOf, type OsFacts, type OsRollout, osRolloutStepOf } from '../plan/os.ts'
import type { Plan } from '../plan/plan.ts'
import { isDistributionHeldBack } from '../plan/rollback-restore.ts'
import { servingFailure } from '../serving/state.ts'
import type { NodeState } from '../state.ts'
import { healthError } from './machine-health.ts'

export interface OsState {
  /** Null: no A/B slots, or not known yet. */
  facts: OsFacts | null
  /** The host has looked. */
  slotless: boolean
  trialSince: Millis | null
  wellSince: Millis | null
  /** The last order to reboot, within the maintenance window. */
  goesDown: { readonly attempt: number; readonly at: Millis } | null
  /** During a trial. */
  leaderless: LastingCondition | null
  datastoreLeaderless: LastingCondition | null
  /** When the host was told to roll back without a permit; null also if it did not go down. */
  selfRollbackAt: Millis | null
}

export const startOs = (): OsState => ({
  facts: null,
  slotless: false,
  trialSince: null,
  wellSince: null,
  goesDown: null,
  leaderless: null,
  datastoreLeaderless: null,
  selfRollbackAt: null,
})

export type OsPhase =
  | 'idle'
  | 'staging'
  /** In its slot; the turn can begin. */
  | 'staged'
  /** The next boot is the new image. */
  | 'drained'
  /** Out of hours, or the rollout was aborted: undo, and give the turn back. */
  | 'called-off'
  | 'declined'
  | 'trial'
  | 'proven'
  /** Given up; the reboot needs a permit. */
  | 'failed'
  /** The same, without a turn to reboot in. */
  | 'disowned'
  | 'fallen'
  /** Runs the wanted image, and has to stay healthy. */
  | 'arrived'
  | 'landed'

export function osPhase(state: NodeState, plan: Plan, now: Millis): OsPhase {
  const { facts } = state.os
  const { os } = plan
  const turn = osRolloutStepOf(plan, state.id)
  if (facts === null) return 'idle'
  if (facts.trial !== null) return trialPhase(state, plan, facts, now)
  if (os === null || turn === null) return 'idle'
  const { attempt } = turn
  if (facts.fallback?.attempt === attempt) return 'fallen'
  if (bootsWantedImage(os, facts.booted)) return isSteady(state, now) ? 'landed' : 'arrived'
  if (hasDeclined(state, plan, attempt)) return 'declined'
  if (isCalledOff(state, os, facts, attempt, now)) return 'called-off'
  if (facts.drained === attempt) return 'drained'
  return isStaged(os, facts) ? 'staged' : 'staging'
}

const BEFORE_REBOOT: ReadonlySet<OsPhase> = new Set([
  'staging',
  'staged',
  'drained',
  'called-off',
  'declined',
])

export const isBeforeReboot = (phase: OsPhase): boolean => BEFORE_REBOOT.has(phase)

export function stepToPermit(state: NodeState, plan: Plan, now: Millis): LockStep | null {
  // If the datastore rolls back too, the distribution must be off before the reboot.
  const isStopping = isDistributionHeldBack(state, plan) && state.distribution.running
  switch (osPhase(state, plan, now)) {
    case 'staged':
      return isSaved(state, plan) ? 'drain' : null
    case 'drained':
      return isStopping ? null : 'reboot'
    case 'failed':
      return isStopping ? null : 'rollback'
    default:
      return null
  }
}

const isSaved = ({ distribution }: NodeState, { os }: Plan): boolean =>
  os === null ||
  os.snapshot === null ||
  os.snapshot.node !== null ||
  distribution.snapshot === os.snapshot.name

export const isStaged = (os: OsRollout, facts: OsFacts): boolean =>
  os.isBack ? facts.isReversible || facts.trial !== null : facts.staged === os.number

export const isSteady = (state: NodeState, now: Millis): boolean =>
  state.os.wellSince !== null && now - state.os.wellSince >= OS_STEADY_MS && hasServed(state)

/** Rule 17. */
const hasServed = (state: NodeState): boolean =>
  state.os.facts?.trial == null || servingFailure(state) === null

/** A machine that was just told to reboot is going down already. */
function isCalledOff(
  { os: { goesDown } }: NodeState,
  { policy, state }: OsRollout,
  { isOpen }: OsFacts,
  attempt: number,
  now: Millis,
): boolean {
  // A host that has just started does not know the window, and reports it closed.
  const isOutOfHours = policy.window !== null && !isOpen
  if (!isOutOfHours && state !== 'aborted') return false
  return goesDown?.attempt !== attempt || now - goesDown.at >= REBOOT_PERMIT_MS
}

// --- an image on trial -------------------------------------------------------------------------------------

function trialPhase(state: NodeState, plan: Plan, facts: OsFacts, now: Millis): OsPhase {
  const isUnwanted = isByPowerCut(facts, plan)
  if (isSteady(state, now) && reachesMajority(state) && !facts.isLeaving && !isUnwanted)
    return isWithdrawn(state, plan, facts) ? 'trial' : 'proven'
  if (osRolloutStepOf(plan, state.id) === null) return isUnwanted ? 'disowned' : 'trial'
  return trialError(state, plan, now) === null ? 'trial' : 'failed'
}

/**
 * An image may cut off a whole site, and the leader with it. That leader goes on for {@link LEADER_QUORUM_MS}, and is
 * missed only some seconds later: long enough to look steady. A later word of it shows that a majority answers.
 */
function reachesMajority(state: NodeState): boolean {
  const { os, replication } = state
  return (
    isLeader(state) || (os.wellSince !== null && replication.heardLeader - os.wellSince >= LEADER_QUORUM_MS)
  )
}

/** An image from a turn that a person ended goes as soon as it is unhealthy: another is to come. */
export function trialError(state: NodeState, plan: Plan, now: Millis): string | null {
  const { facts, wellSince, trialSince } = state.os
  const { os } = plan
  const turn = osRolloutStepOf(plan, state.id)
  if (os === null || facts === null || turn === null) return null
  const isUnwanted = isByPowerCut(facts, plan)
  const isOver = facts.isLeaving || isUnwanted
  if (isLeftover(os, turn.attempt, { ...facts.booted, trial: facts.trial }))
    return isOver || wellSince === null || !hasServed(state)
      ? 'its turn was ended, and another image is to run'
      : null
  if (isUnwanted) return ROLLOUT_GIVEN_UP
  if (!isOver && !isOverdue(trialSince, os, now)) return null
  const minutes = Math.round(os.policy.healthDeadlineMs / 60_000)
  return `not healthy ${minutes} minutes after its boot: ${healthError(state, plan)}`
}

export const ROLLOUT_GIVEN_UP = 'the rollout was given up before this machine went down for it'

const isOverdue = (trialSince: Millis | null, { policy }: OsRollout, now: Millis): boolean =>
  trialSince !== null && now - trialSince >= policy.healthDeadlineMs

/** From another turn, and of another image. */
export const isLeftover = (
  { target, isBack }: OsRollout,
  attempt: number,
  { trial, digest }: { readonly trial: number | null; readonly digest: string | null },
): boolean => trial !== attempt && (isBack || !isImageOf(target, digest))

/** A power cut booted the image, and the rollout was aborted meanwhile: this machine does not keep it. */
const isByPowerCut = ({ isOrdered }: OsFacts, { os }: Plan): boolean => os?.state === 'aborted' && !isOrdered

/**
 * Runs the image that everyone gives up, although the plan counts this node as rolled back. It stays
 * unconfirmed, so that the machine can still fall back.
 */
const isWithdrawn = ({ id }: NodeState, { os }: Plan, { booted }: OsFacts): boolean =>
  os?.isBack === true && os.moved.includes(id) && isImageOf(os.target, booted.digest)
