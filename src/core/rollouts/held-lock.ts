/**
 * Runs on the holder of the disruption lock. Asks the servers to approve its operation, and signs the result of a
 * datastore or settings change.
 *
 * The plan stores the lock as `act`, and `attempt` is its ID. A permit is a server's signed approval
 * (locks/permits.ts).
 */

import { assertNever, type Millis } from '../base/ids.ts'
import { isKubernetes } from '../base/settings.ts'
import { type Deadline, log, type Step } from '../base/step.ts'
import { isCheckingForStaleDisk } from '../consensus/stale-disk-check.ts'
import { isDroppedByRecovery, planOf } from '../consensus/voters.ts'
import { wantsGuardedCommandPermit } from '../guarded-commands/phase.ts'
import { hasDeclined, localLock, requestPermits } from '../locks/permits.ts'
import type { LockStep } from '../locks/state.ts'
import { osStepNeedingPermit } from '../os/os-phase.ts'
import { type LockOutcome, outcomeStatement, signedLockResult } from '../plan/change-schema.ts'
import { createsDatastore, endsWithDatastoreOutcome } from '../plan/lock-kinds.ts'
import { osRolloutStepOf } from '../plan/os.ts'
import type { Plan, SelfExecutedLock } from '../plan/plan.ts'
import { revisionOf, runsNewestSettings } from '../plan/revisions.ts'
import { awaitsBaseline, servingFailure } from '../serving/state.ts'
import type { NodeState } from '../state.ts'

export function tickHeldLock(step: Step): void {
  const { state, now } = step
  const lock = localLock(state)
  const plan = planOf(state)
  const { locks: lockState } = state

  const heldLockId = plan?.act?.attempt ?? null
  if (lockState.firstSeen?.attempt !== heldLockId) {
    lockState.firstSeen = heldLockId === null ? null : { attempt: heldLockId, at: now }
  }

  const isIdle = plan === null || state.blocked !== null || isCheckingForStaleDisk(state)
  const rolloutStep = isIdle ? null : (lock ?? osRolloutStepOf(plan, state.id))
  if (lockState.result !== null && signedLockResult(lockState.result).attempt !== rolloutStep?.attempt) {
    lockState.result = null
  }

  if (isIdle || lock === null || isObsoleteJoin(state, lock)) {
    lockState.permitRound = null
    lockState.permittedLockId = null
    return
  }

  // If this server already runs the new settings, report success without asking the other servers for approval again.
  // The original approval is lost if the daemon restarts during the update.
  const runsNewSettings = lock.kind === 'upgrade' && runsNewestSettings(plan, state.distribution)
  if (
    (runsNewSettings || lockState.permittedLockId === lock.attempt) &&
    endsWithDatastoreOutcome(lock.kind)
  ) {
    signOutcome(step, plan, lock, lock.kind)
    if (lockState.permittedLockId === lock.attempt) return
  }

  requestPermits(step, plan, lock, stepNeedingPermit(state, plan, lock, now))
}

/**
 * Whether the cluster was recovered without this server while it was joining etcd. Without a mesh, the server still
 * reaches etcd, and would take its only learner slot again after each removal. An etcd voter keeps running, because etcd
 * may need its vote to remove it. A server with a leader continues too, because any one server can claim a recovery.
 */
const isObsoleteJoin = (state: NodeState, { kind }: SelfExecutedLock): boolean =>
  kind === 'join' &&
  !state.distribution.voter &&
  state.replication.leader === null &&
  isDroppedByRecovery(state)

/** Returns the step for which the lock holder needs the servers' approval now, or null if there is none. */
function stepNeedingPermit(
  state: NodeState,
  plan: Plan,
  lock: SelfExecutedLock,
  now: Millis,
): LockStep | null {
  // During a cluster shutdown, do not ask the servers to approve a disruptive operation. An approved reboot could
  // restart the machine when it should power off.
  if (state.shutdown === 'going') return null
  if (awaitsBaseline(state)) return null

  switch (lock.kind) {
    case 'reboot':
      return osStepNeedingPermit(state, plan, now)
    case 'run':
      return wantsGuardedCommandPermit(state, lock) ? 'begin' : null
    case 'initialise':
    case 'join':
    case 'upgrade':
    case 'reset':
      return isPrepared(state, plan, lock) && !hasDeclined(state, plan, lock.attempt) ? 'begin' : null
    default:
      return assertNever(lock)
  }
}

/**
 * Whether the server has downloaded the k3s or k0s files that it needs, and has taken any required datastore snapshot.
 */
function isPrepared(state: NodeState, plan: Plan, lock: SelfExecutedLock): boolean {
  const { prepared, snapshot } = state.distribution
  if (!isKubernetes(plan.settings.distribution)) return true
  if (prepared !== revisionOf(plan)) return false

  const requiredSnapshot = lock.kind === 'upgrade' ? (plan.rollout?.snapshot ?? null) : null
  return requiredSnapshot === null || requiredSnapshot.taken || snapshot === requiredSnapshot.name
}

/**
 * Signs the lock's result, once this server is a healthy voter of the expected datastore and runs the newest settings.
 * After a settings change (`upgrade`), it must also be ready and pass its serving checks.
 */
function signOutcome(step: Step, plan: Plan, lock: SelfExecutedLock, kind: LockOutcome['act']): void {
  const { state } = step
  const { distribution: observed, locks: lockState } = state
  const revision = revisionOf(plan)
  const isSigned = lockState.result?.kind === 'outcome' && lockState.result.outcome.revision === revision

  if (isSigned || observed.clusterId === null) return
  if (!observed.healthy || !observed.voter || !runsNewestSettings(plan, observed)) return
  if (observed.dataEpoch !== plan.datastore.epoch || observed.dataGenesis !== state.genesisId) return
  if (!createsDatastore(lock.kind) && observed.clusterId !== plan.datastore.clusterId) return
  if (kind === 'upgrade' && !observed.ready) return
  if (kind === 'upgrade' && servingFailure(state) !== null) return

  const outcome = {
    act: kind,
    node: state.id,
    attempt: lock.attempt,
    epoch: plan.datastore.epoch,
    clusterId: observed.clusterId,
    revision,
  }

  const signature = step.crypto.sign(outcomeStatement(plan.era, outcome))
  lockState.result = { kind: 'outcome', outcome: { ...outcome, signature } }
  log(step, 'info', 'act.done', { act: kind, attempt: lock.attempt })
}

export function heldLockDeadlines(state: NodeState, now: Millis): Deadline[] {
  const lock = localLock(state)
  if (
    lock === null ||
    state.blocked !== null ||
    isCheckingForStaleDisk(state) ||
    isObsoleteJoin(state, lock)
  ) {
    return []
  }

  const plan = planOf(state)
  if (
    state.locks.permittedLockId === lock.attempt ||
    plan === null ||
    stepNeedingPermit(state, plan, lock, now) === null
  ) {
    return []
  }

  return [{ at: state.locks.nextRequestAt, why: 'asking for permits' }]
}
