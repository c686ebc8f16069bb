/**
 * Controls a guarded command (`muster run`) on the node that holds the disruption lock. The command starts once a
 * majority of servers has approved, and ends when its process exits or the machine reboots. The lock is released when
 * the node is healthy again, or if no command uses it. Once the command has started, the lock never times out (rule 6
 * of docs/protocol.md).
 *
 * Stored fields and events call a guarded command `errand`, and the ID of its lock `attempt`. A `verdict` is the result
 * of a `muster run --all` command on this machine.
 */

import { millis } from '../base/ids.ts'
import { type Deadline, deadlineAfter, log, persist, type Step } from '../base/step.ts'
import {
  DECLINE_LOCK_AFTER_MS,
  GUARDED_COMMAND_ABANDONED_AFTER_MS,
  GUARDED_COMMAND_APPROVAL_TIMEOUT_MS,
  OS_HEALTHY_AFTER_MS,
} from '../base/timing.ts'
import { isCheckingForStaleDisk } from '../consensus/stale-disk-check.ts'
import { planOf } from '../consensus/voters.ts'
import type { Event } from '../events.ts'
import { localLock } from '../locks/permits.ts'
import { isMachineHealthy, isSystemHealthy } from '../os/machine-health.ts'
import { signGuardedCommandResult } from '../plan/change-schema.ts'
import { isRebootRecorded } from '../plan/changes/guarded-command.ts'
import { GUARDED_COMMAND_ERROR_LENGTH_MAX, type GuardedCommandSpec } from '../plan/command-rollout.ts'
import { acceptedAnswer, type CommandAnswer, refusedAnswer } from '../plan/commands.ts'
import { restartsHolder } from '../plan/lock-kinds.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import { isRestoreDue } from '../plan/rollback-restore.ts'
import {
  awaitsBaseline,
  overdueServingFailure,
  RECORDING_BASELINE_TEXT,
  servingFailure,
} from '../serving/state.ts'
import type { NodeState } from '../state.ts'
import {
  commandRolloutStep,
  type GuardedCommandDecision,
  guardedCommandDecision,
  hasCommandEnded,
} from './phase.ts'
import type { GuardedCommandState } from './state.ts'

const LONG_AGO = millis(Number.MIN_SAFE_INTEGER)

// --- requests from the local socket ------------------------------------------------------------------------

/** Handles a `muster run` process's request to start its command. The answer follows once the servers approve. */
export function beginGuardedCommand(
  step: Step,
  startRequest: Extract<Event, { kind: 'errand.begin' }>,
): void {
  const { state } = step
  const lock = localLock(state)
  const plan = planOf(state)
  const { guardedCommand: commandState } = state

  if (plan === null || lock?.kind !== 'run' || lock.attempt !== startRequest.attempt) {
    emitAnswer(
      step,
      startRequest.request,
      refusedAnswer(
        `the command cannot start: this node does not hold lock ${startRequest.attempt}, which would permit it to go offline`,
        'run the command again to request a new lock',
      ),
    )
    return
  }

  const decision = guardedCommandDecision(state, plan, lock.attempt)
  // If this `muster run` process was already allowed to start its command, allow it again. It repeats the request if
  // the daemon crashed before replying.
  if (decision?.began === true && decision.process === startRequest.process) {
    emitAnswer(
      step,
      startRequest.request,
      acceptedAnswer(`this node has permission to go offline (lock ${lock.attempt}): the command may start`),
    )
    return
  }

  if (decision !== null || commandState.pendingStart !== null) {
    emitAnswer(
      step,
      startRequest.request,
      refusedAnswer(
        `the permission to go offline (lock ${lock.attempt}) belongs to another command on this node`,
        'run the command again to request a new lock',
      ),
    )
    return
  }

  commandState.lastUse = { attempt: lock.attempt, at: step.now }
  if (commandState.waitsSince?.attempt !== lock.attempt) commandState.waitsSince = commandState.lastUse
  commandState.pendingStart = {
    ...startRequest,
    until: deadlineAfter(step, GUARDED_COMMAND_APPROVAL_TIMEOUT_MS),
  }
}

/** Cancels a waiting command. The disruption lock is then released, unless the command has already started. */
export function cancelGuardedCommand(
  step: Step,
  { attempt: lockId }: Extract<Event, { kind: 'errand.cancel' }>,
): void {
  const { guardedCommand: commandState } = step.state
  if (commandState.pendingStart?.attempt === lockId) {
    answerPending(step, refusedAnswer('the command was cancelled', 'run the command again'))
  }
  // Backdate the last use, so that the lock counts as abandoned at once.
  commandState.lastUse = { attempt: lockId, at: LONG_AGO }
}

/** Records a command's exit. A successful command that is expected to reboot is complete only after the reboot. */
export function recordGuardedCommandExit(
  step: Step,
  exitEvent: Extract<Event, { kind: 'errand.over' }>,
): void {
  const { state, now } = step
  const { errand: decision } = state.durable
  if (decision === null || decision.process !== exitEvent.process) return

  const isFailed = exitEvent.code !== null && exitEvent.code !== 0
  if (!decision.reboots || isFailed) {
    endWithoutReboot(step, decision)
  } else if (state.guardedCommand.exitBeforeReboot?.attempt !== decision.attempt) {
    state.guardedCommand.exitBeforeReboot = { attempt: decision.attempt, at: now }
  }
}

/** Ends a command, and persists that no reboot is expected, because a restarted daemon may not learn the exit code. */
function endWithoutReboot(step: Step, decision: GuardedCommandDecision): void {
  step.state.guardedCommand.endedLockId = decision.attempt
  if (decision.reboots) persist(step, { errand: { ...decision, reboots: false } })
}

function emitAnswer(step: Step, request: string, reply: CommandAnswer): void {
  step.effects.push({ kind: 'answer', request, ...reply })
}

// --- periodic checks ---------------------------------------------------------------------------------------

export function tickGuardedCommand(step: Step): void {
  const { state, now } = step
  clearRecordedReboot(step)
  const { guardedCommand: commandState } = state
  const plan = planOf(state)
  const lock = localLock(state)

  const holdsLock =
    lock?.kind === 'run' && plan !== null && state.blocked === null && !isCheckingForStaleDisk(state)
  if (commandState.pendingStart !== null && !holdsLock) {
    answerPending(
      step,
      refusedAnswer(
        'this node no longer holds the disruption lock (its permission to go offline), so the command was not started',
        'check in `muster history` why the lock was released, then run the command again',
      ),
    )
  }

  if (!holdsLock) {
    commandState.lastUse = null
    commandState.waitsSince = null
    commandState.rolloutLockId = null
    commandState.healthySince = null
    return
  }

  const { attempt: lockId } = lock
  if (commandState.lastUse?.attempt !== lockId) commandState.healthySince = null

  // The disruption lock is normally released if the `muster run` client stops polling. With `muster run --all` the
  // daemon runs the command itself and no client polls, so keep marking the lock as in use.
  const isRolloutStep = commandRolloutStep(plan) !== null
  if (commandState.lastUse?.attempt !== lockId || isRolloutStep) {
    commandState.lastUse = { attempt: lockId, at: now }
  }
  if (isRolloutStep) {
    commandState.rolloutLockId = lockId
  }
  // After `muster rollout abort`, a command that still waits for permits must not start.
  else if (commandState.rolloutLockId === lockId) {
    cancelGuardedCommand(step, { kind: 'errand.cancel', attempt: lockId })
  }

  const decision = guardedCommandDecision(state, plan, lockId) ?? decideStart(step, plan, lockId)
  if (decision === null) return

  if (!decision.began) {
    signResult(step, plan, decision)
  } else if (
    !hasCommandEnded(state, decision) ||
    !isHealthyAgain(state, plan) ||
    (isRolloutStep && verdictFor(state, lockId) === null)
  ) {
    commandState.healthySince = null
  } else {
    commandState.healthySince ??= now
    if (now - commandState.healthySince >= OS_HEALTHY_AFTER_MS && !awaitsChecks(state)) {
      signResult(step, plan, decision)
    }
  }
}

/**
 * Whether the machine has recovered from its command. An OS rollback may have stopped the datastore until it is
 * restored. The restore needs the disruption lock, so the lock holder must not wait for Kubernetes then.
 */
const isHealthyAgain = (state: NodeState, plan: Plan): boolean =>
  isRestoreDue(plan) ? isSystemHealthy(state) : isMachineHealthy(state)

/**
 * Whether to keep the disruption lock because the machine cannot run or expose pods yet. After a deadline the lock is
 * released anyway, so that an operator can run a repair command.
 */
const awaitsChecks = (state: NodeState): boolean =>
  servingFailure(state) !== null && overdueServingFailure(state) === null

/**
 * Decides whether a `muster run` command starts, or its disruption lock is released unused. The decision is saved to
 * disk and never changed (rule 2 of docs/protocol.md).
 */
function decideStart(step: Step, { era: generationId }: Plan, lockId: number): GuardedCommandDecision | null {
  const { state, now } = step
  const { pendingStart, lastUse, waitsSince } = state.guardedCommand

  if (pendingStart !== null && state.locks.permittedLockId === lockId) {
    const { process, reboots } = pendingStart
    const decision: GuardedCommandDecision = {
      era: generationId,
      attempt: lockId,
      began: true,
      process,
      reboots,
      boot: state.boot,
    }
    persist(step, { errand: decision })
    log(step, 'info', 'errand.begun', { attempt: lockId })
    step.effects.push({ kind: 'errand', process })
    answerPending(
      step,
      acceptedAnswer(`this node has permission to go offline (lock ${lockId}): the command may start`),
    )
    return decision
  }

  if (pendingStart !== null && now < pendingStart.until) return null
  // If the servers do not approve the `muster run` command in time, release the disruption lock for other operations.
  const isKeptWaiting =
    pendingStart !== null && waitsSince !== null && now - waitsSince.at >= DECLINE_LOCK_AFTER_MS
  if (pendingStart !== null) {
    answerPending(
      step,
      refusedAnswer(noPermitReason(state), 'wait, then try again; `muster run` retries automatically', true),
    )
  }

  const isAbandoned =
    pendingStart === null && lastUse !== null && now - lastUse.at >= GUARDED_COMMAND_ABANDONED_AFTER_MS
  // A result before the start means that the command of `muster run --all` could not be started.
  const isImpossible = pendingStart === null && verdictFor(state, lockId) !== null
  if (!isKeptWaiting && !isAbandoned && !isImpossible) return null

  const unusedDecision: GuardedCommandDecision = {
    era: generationId,
    attempt: lockId,
    began: false,
    process: '',
    reboots: false,
    boot: null,
  }
  persist(step, { errand: unusedDecision })
  return unusedDecision
}

function noPermitReason(state: NodeState): string {
  const plan = planOf(state)
  if (awaitsBaseline(state)) return RECORDING_BASELINE_TEXT
  if (state.os.observed?.armed != null) {
    return 'this machine must first cancel the pending boot into another OS image'
  }

  const missingVoters =
    plan?.voters.filter((id) => !state.locks.permitRound?.signers.has(id) && id !== state.id) ?? []
  const names = plan === null ? [] : missingVoters.map((id) => nameOf(plan, id))
  return `a majority of the servers must approve the command; still waiting for ${names.join(', ')}`
}

function answerPending(step: Step, reply: CommandAnswer): void {
  const { guardedCommand: commandState } = step.state
  if (commandState.pendingStart === null) return
  commandState.lastUse = { attempt: commandState.pendingStart.attempt, at: step.now }
  emitAnswer(step, commandState.pendingStart.request, reply)
  commandState.pendingStart = null
}

/** Signs the result that lets the leader release the disruption lock. */
function signResult(step: Step, plan: Plan, { attempt: lockId, began }: GuardedCommandDecision): void {
  const { state, crypto } = step
  if (state.locks.result !== null) return

  const error =
    commandRolloutStep(plan) === null ? null : (verdictFor(state, lockId)?.fault ?? servingFailure(state))
  const result = { node: state.id, attempt: lockId, began, ...(error !== null && { fault: error }) }
  state.locks.result = { kind: 'ran', ran: signGuardedCommandResult(crypto, plan.era, result) }
  log(step, 'info', 'errand.over', { attempt: lockId, began })
}

// --- this machine's rollout step in `muster run --all` -----------------------------------------------------

export function buildGuardedCommandSpec(state: NodeState): GuardedCommandSpec | null {
  const plan = planOf(state)
  const lock = localLock(state)
  if (plan?.errand === undefined || lock === null || commandRolloutStep(plan) !== lock) return null

  const decision = guardedCommandDecision(state, plan, lock.attempt)
  if (decision?.began === false) return null

  const { words: args, reboots, drains } = plan.errand
  const hasBooted = decision !== null && decision.boot !== state.boot
  return {
    attempt: lock.attempt,
    words: args,
    reboots,
    drains,
    process: decision?.process ?? null,
    hasBooted,
  }
}

/**
 * Records the result of a `muster run --all` command. A failed command ends at once, even if it was meant to reboot.
 */
export function recordGuardedCommandVerdict(
  step: Step,
  { attempt: lockId, fault: error }: Extract<Event, { kind: 'errand.verdict' }>,
): void {
  const { guardedCommand: commandState, durable } = step.state
  commandState.verdict = {
    attempt: lockId,
    fault: error === null ? null : error.slice(0, GUARDED_COMMAND_ERROR_LENGTH_MAX) || 'it failed',
  }
  if (error !== null && durable.errand?.attempt === lockId) endWithoutReboot(step, durable.errand)
}

const verdictFor = (
  { guardedCommand: { verdict } }: NodeState,
  lockId: number,
): GuardedCommandState['verdict'] => (verdict?.attempt === lockId ? verdict : null)

/** Clears the local "rebooted without the disruption lock" flag once the cluster history records the reboot. */
function clearRecordedReboot(step: Step): void {
  const { state } = step
  const { boot } = state.durable
  const plan = planOf(state)
  if (boot?.unguarded == null || plan === null) return

  const isRecorded = isRebootRecorded(plan, state.id, boot.unguarded)
  if (isRecorded || !isServer(plan, state.id)) persist(step, { boot: { ...boot, unguarded: null } })
}

/** Persists the boot ID, and whether the machine rebooted without holding the disruption lock. */
export function rememberBoot(step: Step): void {
  const { state } = step
  const { boot, certified: committed } = state.durable
  if (state.boot === null || boot?.id === state.boot) return

  const lock = committed?.plan.act ?? null
  const isGuarded = lock?.node === state.id && restartsHolder(lock.kind)
  const isUnguarded = boot !== null && committed !== null && !isGuarded && state.shutdown === null
  persist(step, {
    boot: { id: state.boot, unguarded: isUnguarded ? committed.index : (boot?.unguarded ?? null) },
  })
}

/** Tells the host layer to resume watching a running command's process after the daemon restarts. */
export function resumeGuardedCommand({ state, effects }: Step): void {
  const { errand: decision } = state.durable
  if (decision?.began === true && !hasCommandEnded(state, decision)) {
    effects.push({ kind: 'errand', process: decision.process })
  }
}

export function guardedCommandDeadlines(state: NodeState): Deadline[] {
  const { pendingStart, lastUse, healthySince } = state.guardedCommand
  const plan = planOf(state)
  const lock = localLock(state)
  if (lock?.kind !== 'run' || plan === null || state.blocked !== null || isCheckingForStaleDisk(state)) {
    return []
  }
  if (state.locks.result !== null) return []

  if (pendingStart !== null) return [{ at: pendingStart.until, why: 'permits for a command' }]
  if (awaitsChecks(state)) return []
  if (healthySince !== null) {
    return [{ at: millis(healthySince + OS_HEALTHY_AFTER_MS), why: 'healthy after a command' }]
  }
  if (lastUse === null || guardedCommandDecision(state, plan, lock.attempt) !== null) return []
  return [{ at: millis(lastUse.at + GUARDED_COMMAND_ABANDONED_AFTER_MS), why: 'an act that nobody wants' }]
}
