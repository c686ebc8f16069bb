/**
 * Takes the disruption lock (`act`) for a server that must restart k3s to register its deleted Node, so that two
 * servers are never down at once (rule 6 of docs/protocol.md). The daemon makes the same requests as `muster run`, so a
 * leader of any release can grant the lock. As after any guarded command, the lock is released once the server is
 * healthy.
 */
import { backOffMs } from './base/back-off.ts'
import { deadlineAfter, type Step } from './base/step.ts'
import { submitCommand } from './command-routing.ts'
import { planOf } from './consensus/voters.ts'
import { beginGuardedCommand } from './guarded-commands/guarded-command.ts'
import { guardedCommandDecision, isRestartLock, SELF_RESTART_REQUEST } from './guarded-commands/phase.ts'
import { localLock } from './locks/permits.ts'
import type { Plan } from './plan/plan.ts'
import { HIGH_AVAILABILITY_SERVERS_MIN } from './plan/quorum.ts'

/** The pauses grow until the request drops out of the leader's queue, where it would block an operator's repair. */
const RETRY_BACKOFF_MS = { min: 1_000, max: 30_000 } as const
/** The leader lets the others ask first. Otherwise two servers could pass the leadership back and forth for ever. */
const LEADER_DELAY_MS = 5_000

/** Needs no deadline of its own, because the servers' heartbeats trigger it. */
export function tickSelfRestart(step: Step): void {
  const { state } = step
  const plan = planOf(state)
  if (plan === null || state.distribution.awaitsRestart !== true || state.shutdown !== null) return

  if (plan.act === null) {
    requestLock(step, plan)
    return
  }

  state.guardedCommand.restart = null
  const { attempt: lockId } = plan.act
  if (localLock(state) === null || !isRestartLock(plan)) return
  if (state.guardedCommand.pendingStart !== null || guardedCommandDecision(state, plan, lockId) !== null) {
    return
  }

  // No process has this identity, so the command ends at once, and only the server's health keeps the lock.
  const { request } = SELF_RESTART_REQUEST
  beginGuardedCommand(step, {
    kind: 'errand.begin',
    request,
    attempt: lockId,
    process: request,
    reboots: false,
  })
}

function requestLock(step: Step, plan: Plan): void {
  const { id, guardedCommand: commandState, replication } = step.state
  const { leader } = replication
  if (leader === null) return

  if (commandState.restart?.leader !== leader) {
    commandState.restart = {
      leader,
      tries: 0,
      askAt: deadlineAfter(step, leader === id ? LEADER_DELAY_MS : 0),
    }
  }
  if (step.now < commandState.restart.askAt) return

  commandState.restart.tries += 1
  commandState.restart.askAt = deadlineAfter(
    step,
    backOffMs(commandState.restart.tries, RETRY_BACKOFF_MS.min, RETRY_BACKOFF_MS.max),
  )

  // One of two servers is no majority, but it suffices here: muster and the external database keep running.
  const acceptDowntime = plan.voters.length < HIGH_AVAILABILITY_SERVERS_MIN
  const command = { verb: 'act-run', node: id, acceptDowntime } as const
  submitCommand(step, { kind: 'command', ...SELF_RESTART_REQUEST, command, operator: null })
}
