/**
 * Chooses the next machine of a rollout, and halts the rollout on failure. Servers go one at a time, the leader last,
 * and only while the others are a healthy majority (rule 6 of docs/protocol.md). Agents follow, unless they are
 * canaries for an image.
 */

import type { NodeId } from '../base/ids.ts'
import { log, type StateAt, type Step } from '../base/step.ts'
import { UPGRADE_ERROR_GRACE_MS } from '../base/timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { awaitsReboot } from '../guarded-commands/awaited-reboot.ts'
import { hasUncountedVoter, quorumShortfallIfDown } from '../locks/reboot-preview.ts'
import type { PlanChange } from '../plan/change-schema.ts'
import { GUARDED_COMMAND_ERROR_LENGTH_MAX } from '../plan/command-rollout.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import type { Rollout } from '../plan/rollout.ts'
import { lockLabel } from '../plan/vocabulary.ts'
import { describeAwaitedApps } from './apps-wait.ts'
import type { RolloutStepTimes } from './state.ts'

export interface RolloutStrategy {
  readonly rollout: Rollout
  /** Whether the rollout updates servers or agents next. */
  readonly nextRole: 'servers' | 'agents'
  /** The machines that are waiting for their rollout step, in order of preference. */
  readonly waitingNodes: readonly NodeId[]
  /** The servers that the rollout still has to update. The leader updates itself only after all the others. */
  readonly servers: readonly NodeId[]
  /** Returns why a machine cannot start its rollout step yet, or null if it can. */
  readonly waitReasonOf: (id: NodeId) => string | null
  /** The agents whose rollout step is in progress, and whose outcome the leader is watching. */
  readonly inProgress: readonly NodeId[]
  /** The machines that the rollout has not reached yet. Any that turn out to be up to date are marked as done. */
  readonly unreachedNodes: readonly NodeId[]
  readonly stepTimeoutMs: number
  readonly errorOf: (id: NodeId) => string | null
  /** Returns the plan change that ends an agent's rollout step, or null while the step is in progress. */
  readonly stepEndOf: (id: NodeId) => PlanChange['what'] | null
}

// --- choosing the next machine -----------------------------------------------------------------------------

export function nextRolloutNode(view: StateAt, plan: Plan, strategy: RolloutStrategy): NodeId | undefined {
  if (waitForOthersReason(plan, strategy, strategy.nextRole === 'servers') !== null) return undefined
  return strategy.waitingNodes.find((id) => rolloutWaitReason(view, plan, strategy, id) === null)
}

/** Returns why a machine must wait for its rollout step, or null if the step may start now. */
export function rolloutWaitReason(
  view: StateAt,
  plan: Plan,
  strategy: RolloutStrategy,
  id: NodeId,
): string | null {
  const isServerStep = isServer(plan, id)
  const waitReason = strategy.waitReasonOf(id) ?? waitForOthersReason(plan, strategy, isServerStep)
  if (waitReason !== null) return waitReason

  const awaitedApps = describeAwaitedApps(view.state, strategy.rollout.kind)
  if (awaitedApps !== null) return `waits for ${awaitedApps}`
  if (!isServerStep) return null

  if (hasUncountedVoter(view, plan)) return 'waits for another server to join the datastore'
  const shortfall = strategy.rollout.acceptDowntime ? null : quorumShortfallIfDown(view, plan, id)
  if (shortfall !== null) {
    return `waits for ${shortfall.unhealthyNames.join(', ') || 'more servers'} to be healthy`
  }

  const mustLeaderWait =
    id === view.state.replication.leader && strategy.servers.some((other) => other !== id)
  return mustLeaderWait ? 'is the leader, and goes last of the servers' : null
}

/**
 * Returns why no server (or no agent) may start a step now: the disruption lock (`act`) is held, the other role goes
 * first, or too many steps are in progress. Null if a step may start.
 */
function waitForOthersReason(
  plan: Plan,
  { nextRole, rollout }: RolloutStrategy,
  areServers: boolean,
): string | null {
  const { act: lock } = plan
  const { under: stepsInProgress, isCanaryPassed, maxUnavailable } = rollout
  const maxConcurrent = isCanaryPassed ? maxUnavailable : 1

  if (lock !== null) return `waits for ${nameOf(plan, lock.node)} (${lockLabel(lock.kind)})`
  if (areServers !== (nextRole === 'servers')) {
    return areServers ? 'waits for an agent to go first' : 'waits for the servers'
  }
  if (stepsInProgress.length < (areServers ? 1 : maxConcurrent)) return null
  return `waits for ${stepsInProgress.map(({ node }) => nameOf(plan, node)).join(', ')}`
}

// --- detecting failures ------------------------------------------------------------------------------------

export const initialRolloutStepTimes = (): RolloutStepTimes => ({ since: new Map(), errorSince: new Map() })

/** Forgets when each machine's rollout step and current error began, which restarts their timeouts. */
export function resetRolloutStepTimes({ since: stepSince, errorSince }: RolloutStepTimes): void {
  stepSince.clear()
  errorSince.clear()
}

/** Checks the running rollout steps. Returns true if it proposed to end a step or to halt the rollout. */
export function watchRolloutSteps(step: Step, plan: Plan, strategy: RolloutStrategy): boolean {
  const { rollout, inProgress: nodesInStep, unreachedNodes, stepEndOf } = strategy
  const { holder } = rollout
  const { since: stepSince } = step.state.rollouts[rollout.kind]
  for (const id of stepSince.keys()) if (id !== holder && !nodesInStep.includes(id)) stepSince.delete(id)

  // Halt the rollout if the holder of the disruption lock has failed. On success, the holder releases the lock itself.
  if (holder !== null && haltIfFailed(step, plan, strategy, holder)) return true

  for (const id of [...nodesInStep, ...unreachedNodes]) {
    const endChange = stepEndOf(id)
    if (endChange !== null) propose(step, endChange)
    if (endChange?.kind === 'os-failed') {
      log(step, 'warn', 'os.fell-back', { node: id, reason: endChange.reason })
    }
    if (endChange !== null || (nodesInStep.includes(id) && haltIfFailed(step, plan, strategy, id))) {
      return true
    }
  }
  return false
}

/** Halts the rollout if a machine fails or times out. Pausing or halting a rollout resets the machine's timeout. */
function haltIfFailed(step: Step, plan: Plan, strategy: RolloutStrategy, id: NodeId): boolean {
  const { state, now } = step
  const { stepTimeoutMs, rollout } = strategy
  const { since: stepSince, errorSince } = state.rollouts[rollout.kind]

  if (rollout.state !== 'running') {
    stepSince.delete(id)
    errorSince.delete(id)
    return false
  }

  const startedAt = stepSince.get(id) ?? now
  stepSince.set(id, startedAt)
  if (haltOnLastingError(step, plan, strategy, id)) return true
  if (now - startedAt < stepTimeoutMs) return false

  const minutes = Math.round(stepTimeoutMs / 60_000)
  const durationText = minutes === 1 ? 'a minute' : `${minutes} minutes`
  if (!isAlive(state, id, now)) {
    return proposeHalt(step, plan, strategy, id, `silent for ${durationText} in its turn`)
  }
  if (rollout.kind !== 'command') {
    return proposeHalt(step, plan, strategy, id, `not healthy for ${durationText} in its turn`)
  }
  return proposeHalt(
    step,
    plan,
    strategy,
    id,
    `not finished after ${durationText}: ${unfinishedText(step, plan, id)}`,
  )
}

function unfinishedText(view: StateAt, plan: Plan, id: NodeId): string {
  if (awaitsReboot(view.state, plan, id, view.now)) {
    return `the command has ended, but ${nameOf(plan, id)} has not rebooted`
  }
  const rebootText = plan.errand?.reboots === true ? 'has not rebooted, or ' : ''
  return `the command is still running, or the machine ${rebootText}is not healthy`
}

/** Halts the rollout if a machine that is not updated yet has a persistent error, such as a failed download. */
export const haltForUnprepared = (step: Step, plan: Plan, strategy: RolloutStrategy): boolean =>
  strategy.rollout.left.some((id) => haltOnLastingError(step, plan, strategy, id))

function haltOnLastingError(step: Step, plan: Plan, strategy: RolloutStrategy, id: NodeId): boolean {
  const error = lastingError(step, step.state.rollouts[strategy.rollout.kind], id, strategy.errorOf(id))
  return error !== null && proposeHalt(step, plan, strategy, id, error)
}

/** Returns an error only after it has lasted for `UPGRADE_ERROR_GRACE_MS`, because many start-up errors are transient. */
export function lastingError(
  { now }: Step,
  { errorSince }: RolloutStepTimes,
  id: NodeId,
  error: string | null,
): string | null {
  if (error === null) {
    errorSince.delete(id)
    return null
  }

  const firstSeenAt = errorSince.get(id) ?? now
  errorSince.set(id, firstSeenAt)
  return now - firstSeenAt < UPGRADE_ERROR_GRACE_MS ? null : error
}

export function proposeHalt(
  step: Step,
  plan: Plan,
  { rollout }: RolloutStrategy,
  node: NodeId,
  error: string,
): true {
  const { kind, number } = rollout
  if (kind === 'settings') {
    const reason = `${nameOf(plan, node)}: ${error}`.slice(0, 512)
    log(step, 'warn', 'rollout.halted', { node, reason })
    propose(step, { kind: 'halt', node, number, reason })
  } else if (kind === 'image') {
    log(step, 'warn', 'os.halted', { node, reason: error })
    propose(step, { kind: 'os-halt', node, number, reason: error.slice(0, 400) })
  } else {
    log(step, 'warn', 'errand.halted', { node, reason: error })
    propose(step, {
      kind: 'errand-halt',
      node,
      number,
      reason: error.slice(0, GUARDED_COMMAND_ERROR_LENGTH_MAX),
    })
  }

  resetRolloutStepTimes(step.state.rollouts[kind])
  return true
}
