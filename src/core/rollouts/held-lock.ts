/**
 * Runs on the holder of the disruption lock. Asks the servers to approve its operation, and signs the result of a
 * datastore or settings change.
 */

import { assertNever, type Millis } from '../base/ids.ts'
import { isKubernetes } from '../base/settings.ts'
import { type Deadline, log, type Step } from '../base/step.ts'
import { isRecalling } from '../consensus/recall.ts'
import { isDroppedByRecovery, planOf } from '../consensus/voters.ts'
import { wantsGuardedCommandPermit } from '../guarded-commands/phase.ts'
import { askForPermits, hasDeclined, ownLock } from '../locks/permits.ts'
import type { LockStep } from '../locks/state.ts'
import { stepToPermit } from '../os/os-phase.ts'
import { type LockOutcome, outcomeStatement, signedResult } from '../plan/causes.ts'
import { beginsDatastore, endsWithDatastoreOutcome } from '../plan/lock-kinds.ts'
import { osRolloutStepOf } from '../plan/os.ts'
import type { OwnLock, Plan } from '../plan/plan.ts'
import { revisionOf, runsNewest } from '../plan/revisions.ts'
import { awaitsBaseline, servingFailure } from '../serving/state.ts'
import type { NodeState } from '../state.ts'

export function tickHeldLock(step: Step): void {
  const { state, now } = step
  const act = ownLock(state)
  const plan = planOf(state)
  const { acts } = state
  const held = plan?.act?.attempt ?? null
  if (acts.seen?.attempt !== held) acts.seen = held === null ? null : { attempt: held, at: now }
  const isIdle = plan === null || state.blocked !== null || isRecalling(state)
  const rolloutStep = isIdle ? null : (act ?? osRolloutStepOf(plan, state.id))
  if (acts.result !== null && signedResult(acts.result).attempt !== rolloutStep?.attempt) acts.result = null
  if (isIdle || act === null || isObsoleteJoin(state, act)) {
    acts.asking = null
    acts.permitted = null
    return
  }
  // If this server already runs the new settings, report success without asking the other servers for approval again.
  // The original approval is lost if the daemon restarts during the update.
  const isChanged = act.kind === 'upgrade' && runsNewest(plan, state.distribution)
  if ((isChanged || acts.permitted === act.attempt) && endsWithDatastoreOutcome(act.kind)) {
    report(step, plan, act, act.kind)
    if (acts.permitted === act.attempt) return
  }
  askForPermits(step, plan, act, stepWanted(state, plan, act, now))
}

/**
 * Whether the cluster was recovered without this server while it was joining etcd. Without a mesh, the server still
 * reaches etcd, and would take its only learner slot again after each removal. An etcd voter keeps running, because etcd
 * may need its vote to remove it. A server with a leader continues too, because any one server can claim a recovery.
 */
const isObsoleteJoin = (state: NodeState, { kind }: OwnLock): boolean =>
  kind === 'join' &&
  !state.distribution.voter &&
  state.replication.leader === null &&
  isDroppedByRecovery(state)

function stepWanted(state: NodeState, plan: Plan, act: OwnLock, now: Millis): LockStep | null {
  // During a cluster shutdown, do not ask the servers to approve a disruptive operation. An approved reboot could
  // restart the machine when it should power off.
  if (state.shutdown === 'going') return null
  if (awaitsBaseline(state)) return null
  switch (act.kind) {
    case 'reboot':
      return stepToPermit(state, plan, now)
    case 'run':
      return wantsGuardedCommandPermit(state, act) ? 'begin' : null
    case 'initialise':
    case 'join':
    case 'upgrade':
    case 'reset':
      return isPrepared(state, plan, act) && !hasDeclined(state, plan, act.attempt) ? 'begin' : null
    default:
      return assertNever(act)
  }
}

/**
 * Whether the server has downloaded the k3s or k0s files that it needs, and has taken any required datastore snapshot.
 */
function isPrepared(state: NodeState, plan: Plan, act: OwnLock): boolean {
  const { prepared, snapshot } = state.distribution
  if (!isKubernetes(plan.settings.distribution)) return true
  if (prepared !== revisionOf(plan)) return false
  const wanted = act.kind === 'upgrade' ? (plan.rollout?.snapshot ?? null) : null
  return wanted === null || wanted.taken || snapshot === wanted.name
}

function report(step: Step, plan: Plan, act: OwnLock, kind: LockOutcome['act']): void {
  const { state } = step
  const { distribution: facts, acts } = state
  const revision = revisionOf(plan)
  const isSigned = acts.result?.kind === 'outcome' && acts.result.outcome.revision === revision
  if (isSigned || facts.clusterId === null) return
  if (!facts.healthy || !facts.voter || !runsNewest(plan, facts)) return
  if (facts.dataEpoch !== plan.datastore.epoch || facts.dataGenesis !== state.genesisId) return
  if (!beginsDatastore(act.kind) && facts.clusterId !== plan.datastore.clusterId) return
  if (kind === 'upgrade' && !facts.ready) return
  if (kind === 'upgrade' && servingFailure(state) !== null) return
  const content = {
    act: kind,
    node: state.id,
    attempt: act.attempt,
    epoch: plan.datastore.epoch,
    clusterId: facts.clusterId,
    revision,
  }
  const signature = step.crypto.sign(outcomeStatement(plan.era, content))
  acts.result = { kind: 'outcome', outcome: { ...content, signature } }
  log(step, 'info', 'act.done', { act: kind, attempt: act.attempt })
}

export function heldLockDeadlines(state: NodeState, now: Millis): Deadline[] {
  const act = ownLock(state)
  if (act === null || state.blocked !== null || isRecalling(state) || isObsoleteJoin(state, act)) return []
  const plan = planOf(state)
  if (state.acts.permitted === act.attempt || plan === null || stepWanted(state, plan, act, now) === null) {
    return []
  }
  return [{ at: state.acts.askAt, why: 'asking for permits' }]
}
