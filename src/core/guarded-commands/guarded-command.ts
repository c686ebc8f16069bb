/**
 * Controls a guarded command (`muster run`) on the node that holds the disruption lock. The command starts once a
 * majority of servers has approved, and ends when its process exits or the machine reboots. The lock is released when
 * the node is healthy again, or if no command uses it. Once the command has started, the lock never times out (rule 6
 * of docs/protocol.md).
 */

import { millis } from '../base/ids.ts'
import { after, type Deadline, log, persist, type Step } from '../base/step.ts'
import {
  DECLINE_MS,
  GUARDED_COMMAND_ABANDONED_MS,
  GUARDED_COMMAND_ASK_MS,
  OS_STEADY_MS,
} from '../base/timing.ts'
import { isRecalling } from '../consensus/recall.ts'
import { planOf } from '../consensus/voters.ts'
import type { Event } from '../events.ts'
import { ownLock } from '../locks/permits.ts'
import { isMachineHealthy, isSystemHealthy } from '../os/machine-health.ts'
import { signGuardedCommandResult } from '../plan/causes.ts'
import { isRebootRecorded } from '../plan/changes/guarded-command.ts'
import { GUARDED_COMMAND_ERROR_MAX, type GuardedCommandOrder } from '../plan/command-rollout.ts'
import { type CommandAnswer, no, yes } from '../plan/commands.ts'
import { restartsHolder } from '../plan/lock-kinds.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import { isRestoreDue } from '../plan/rollback-restore.ts'
import { awaitsBaseline, overdueServingFailure, servingFailure, TAKING_BASELINE } from '../serving/state.ts'
import type { NodeState } from '../state.ts'
import { commandRolloutStep, type GuardedCommandDecision, guardedCommandDecision, isOver } from './phase.ts'
import type { GuardedCommandState } from './state.ts'

const LONG_AGO = millis(Number.MIN_SAFE_INTEGER)

// --- requests from the local socket ------------------------------------------------------------------------

export function beginGuardedCommand(step: Step, asked: Extract<Event, { kind: 'errand.begin' }>): void {
  const { state } = step
  const act = ownLock(state)
  const plan = planOf(state)
  const { errand } = state
  if (plan === null || act?.kind !== 'run' || act.attempt !== asked.attempt) {
    answer(
      step,
      asked.request,
      no(
        `the command cannot start: this node does not hold lock ${asked.attempt}, which would permit it to go offline`,
        'run the command again to request a new lock',
      ),
    )
    return
  }
  const decided = guardedCommandDecision(state, plan, act.attempt)
  // If this `muster run` process was already allowed to start its command, allow it again. It repeats the request if
  // the daemon crashed before replying.
  if (decided?.began === true && decided.process === asked.process) {
    answer(
      step,
      asked.request,
      yes(`this node has permission to go offline (lock ${act.attempt}): the command may start`),
    )
    return
  }
  if (decided !== null || errand.asking !== null) {
    answer(
      step,
      asked.request,
      no(
        `the permission to go offline (lock ${act.attempt}) belongs to another command on this node`,
        'run the command again to request a new lock',
      ),
    )
    return
  }
  errand.wanted = { attempt: act.attempt, at: step.now }
  if (errand.waitsSince?.attempt !== act.attempt) errand.waitsSince = errand.wanted
  errand.asking = { ...asked, until: after(step, GUARDED_COMMAND_ASK_MS) }
}

/** Cancels a waiting command. The disruption lock is then released, unless the command has already started. */
export function cancelGuardedCommand(
  step: Step,
  { attempt }: Extract<Event, { kind: 'errand.cancel' }>,
): void {
  const { errand } = step.state
  if (errand.asking?.attempt === attempt) {
    answerPending(step, no('the command was cancelled', 'run the command again'))
  }
  errand.wanted = { attempt, at: LONG_AGO }
}

/** Records a command's exit. A successful command that is expected to reboot is complete only after the reboot. */
export function noteGuardedCommandExit(step: Step, ended: Extract<Event, { kind: 'errand.over' }>): void {
  const { state, now } = step
  const { errand } = state.durable
  if (errand === null || errand.process !== ended.process) return
  const isFailed = ended.code !== null && ended.code !== 0
  if (!errand.reboots || isFailed) {
    endWithoutReboot(step, errand)
  } else if (state.errand.ended?.attempt !== errand.attempt) {
    state.errand.ended = { attempt: errand.attempt, at: now }
  }
}

/** Ends a command, and persists that no reboot is expected, because a restarted daemon may not learn the exit code. */
function endWithoutReboot(step: Step, command: GuardedCommandDecision): void {
  step.state.errand.over = command.attempt
  if (command.reboots) persist(step, { errand: { ...command, reboots: false } })
}

function answer(step: Step, request: string, reply: CommandAnswer): void {
  step.effects.push({ kind: 'answer', request, ...reply })
}

// --- periodic checks ---------------------------------------------------------------------------------------

export function tickGuardedCommand(step: Step): void {
  const { state, now } = step
  noteReboot(step)
  const { errand } = state
  const plan = planOf(state)
  const act = ownLock(state)
  const holds = act?.kind === 'run' && plan !== null && state.blocked === null && !isRecalling(state)
  if (errand.asking !== null && !holds) {
    answerPending(
      step,
      no(
        'this node no longer holds the disruption lock (its permission to go offline), so the command was not started',
        'check in `muster history` why the lock was released, then run the command again',
      ),
    )
  }
  if (!holds) {
    errand.wanted = null
    errand.waitsSince = null
    errand.ordered = null
    errand.wellSince = null
    return
  }
  const { attempt } = act
  if (errand.wanted?.attempt !== attempt) errand.wellSince = null
  // The disruption lock is normally released if the `muster run` client stops polling. With `muster run --all` the
  // daemon runs the command itself and no client polls, so keep marking the lock as in use.
  const isOrdered = commandRolloutStep(plan) !== null
  if (errand.wanted?.attempt !== attempt || isOrdered) errand.wanted = { attempt, at: now }
  if (isOrdered) errand.ordered = attempt
  // After `muster rollout abort`, a command that still waits for permits must not start.
  else if (errand.ordered === attempt) cancelGuardedCommand(step, { kind: 'errand.cancel', attempt })
  const begun = guardedCommandDecision(state, plan, attempt) ?? decide(step, plan, attempt)
  if (begun === null) return
  if (!begun.began) {
    signResult(step, plan, begun)
  } else if (
    !isOver(state, begun) ||
    !isHealthyAgain(state, plan) ||
    (isOrdered && verdictOn(state, attempt) === null)
  ) {
    errand.wellSince = null
  } else {
    errand.wellSince ??= now
    if (now - errand.wellSince >= OS_STEADY_MS && !awaitsChecks(state)) signResult(step, plan, begun)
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
function decide(step: Step, { era }: Plan, attempt: number): GuardedCommandDecision | null {
  const { state, now } = step
  const { asking, wanted, waitsSince } = state.errand
  if (asking !== null && state.acts.permitted === attempt) {
    const { process, reboots } = asking
    const begun: GuardedCommandDecision = { era, attempt, began: true, process, reboots, boot: state.boot }
    persist(step, { errand: begun })
    log(step, 'info', 'errand.begun', { attempt })
    step.effects.push({ kind: 'errand', process })
    answerPending(
      step,
      yes(`this node has permission to go offline (lock ${attempt}): the command may start`),
    )
    return begun
  }
  if (asking !== null && now < asking.until) return null
  // If the servers do not approve the `muster run` command in time, release the disruption lock for other operations.
  const isKeptWaiting = asking !== null && waitsSince !== null && now - waitsSince.at >= DECLINE_MS
  if (asking !== null) {
    answerPending(
      step,
      no(noPermitReason(state), 'wait, then try again; `muster run` retries automatically', true),
    )
  }
  const isAbandoned = asking === null && wanted !== null && now - wanted.at >= GUARDED_COMMAND_ABANDONED_MS
  const isImpossible = asking === null && verdictOn(state, attempt) !== null
  if (!isKeptWaiting && !isAbandoned && !isImpossible) return null
  const unused: GuardedCommandDecision = {
    era,
    attempt,
    began: false,
    process: '',
    reboots: false,
    boot: null,
  }
  persist(step, { errand: unused })
  return unused
}

function noPermitReason(state: NodeState): string {
  const plan = planOf(state)
  if (awaitsBaseline(state)) return TAKING_BASELINE
  if (state.os.facts?.armed != null) {
    return 'this machine must first cancel the pending boot into another OS image'
  }
  const missing = plan?.voters.filter((id) => !state.acts.asking?.signers.has(id) && id !== state.id) ?? []
  const names = plan === null ? [] : missing.map((id) => nameOf(plan, id))
  return `a majority of the servers must approve the command; still waiting for ${names.join(', ')}`
}

function answerPending(step: Step, reply: CommandAnswer): void {
  const { errand } = step.state
  if (errand.asking === null) return
  errand.wanted = { attempt: errand.asking.attempt, at: step.now }
  answer(step, errand.asking.request, reply)
  errand.asking = null
}

function signResult(step: Step, plan: Plan, { attempt, began }: GuardedCommandDecision): void {
  const { state, crypto } = step
  if (state.acts.result !== null) return
  const fault =
    commandRolloutStep(plan) === null ? null : (verdictOn(state, attempt)?.fault ?? servingFailure(state))
  const ran = { node: state.id, attempt, began, ...(fault !== null && { fault }) }
  state.acts.result = { kind: 'ran', ran: signGuardedCommandResult(crypto, plan.era, ran) }
  log(step, 'info', 'errand.over', { attempt, began })
}

// --- this machine's rollout step in `muster run --all` -----------------------------------------------------

export function guardedCommandOrder(state: NodeState): GuardedCommandOrder | null {
  const plan = planOf(state)
  const act = ownLock(state)
  if (plan?.errand === undefined || act === null || commandRolloutStep(plan) !== act) return null
  const begun = guardedCommandDecision(state, plan, act.attempt)
  if (begun?.began === false) return null
  const { words, reboots, drains } = plan.errand
  const hasBooted = begun !== null && begun.boot !== state.boot
  return { attempt: act.attempt, words, reboots, drains, process: begun?.process ?? null, hasBooted }
}

/**
 * Records the result of a `muster run --all` command. A failed command ends at once, even if it was meant to reboot.
 */
export function noteGuardedCommandVerdict(
  step: Step,
  { attempt, fault }: Extract<Event, { kind: 'errand.verdict' }>,
): void {
  const { errand, durable } = step.state
  errand.verdict = {
    attempt,
    fault: fault === null ? null : fault.slice(0, GUARDED_COMMAND_ERROR_MAX) || 'it failed',
  }
  if (fault !== null && durable.errand?.attempt === attempt) endWithoutReboot(step, durable.errand)
}

const verdictOn = ({ errand: { verdict } }: NodeState, attempt: number): GuardedCommandState['verdict'] =>
  verdict?.attempt === attempt ? verdict : null

/** Clears the local "rebooted without the disruption lock" flag once the cluster history records the reboot. */
function noteReboot(step: Step): void {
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
  const { boot, certified } = state.durable
  if (state.boot === null || boot?.id === state.boot) return
  const act = certified?.plan.act ?? null
  const isGuarded = act?.node === state.id && restartsHolder(act.kind)
  const isUnguarded = boot !== null && certified !== null && !isGuarded && state.shutdown === null
  persist(step, {
    boot: { id: state.boot, unguarded: isUnguarded ? certified.index : (boot?.unguarded ?? null) },
  })
}

/** Tells the host layer to resume watching a running command's process after the daemon restarts. */
export function resumeGuardedCommand({ state, effects }: Step): void {
  const { errand } = state.durable
  if (errand?.began === true && !isOver(state, errand)) {
    effects.push({ kind: 'errand', process: errand.process })
  }
}

export function guardedCommandDeadlines(state: NodeState): Deadline[] {
  const { asking, wanted, wellSince } = state.errand
  const plan = planOf(state)
  const act = ownLock(state)
  if (act?.kind !== 'run' || plan === null || state.blocked !== null || isRecalling(state)) return []
  if (state.acts.result !== null) return []
  if (asking !== null) return [{ at: asking.until, why: 'permits for a command' }]
  if (awaitsChecks(state)) return []
  if (wellSince !== null) return [{ at: millis(wellSince + OS_STEADY_MS), why: 'healthy after a command' }]
  if (wanted === null || guardedCommandDecision(state, plan, act.attempt) !== null) return []
  return [{ at: millis(wanted.at + GUARDED_COMMAND_ABANDONED_MS), why: 'an act that nobody wants' }]
}
