/** Applies `muster run --all` to the plan. The machines take the disruption lock one at a time. */
import type { NodeId } from '../../base/ids.ts'
import type { GuardedCommandResult } from '../causes.ts'
import { type CommandRollout, commandText, shownCommand } from '../command-rollout.ts'
import type { Command } from '../commands.ts'
import type { NextPlan, Plan } from '../plan.ts'
import { tooFewServers } from '../quorum.ts'
import { settingsUnderWay } from '../revisions.ts'
import { rolloutOf, storeRollout } from '../rollout.ts'
import {
  type GuardedCommandError,
  grantCommandLock,
  guardedCommandError,
  leaderError,
} from './guarded-command.ts'
import { completed, failedAt } from './rollout.ts'

type RunAll = Extract<Command, { verb: 'run-all' }>

export function runAllError(plan: Plan, { words, acceptDowntime }: RunAll): GuardedCommandError | null {
  const { errand, voters } = plan
  // Refuse a second `muster run --all` while one is unfinished. The user may restart the same command, though, as long
  // as no machine is executing it.
  const isAgain = errand?.state === 'running' && errand.attempt === null && isSame(errand.words, words)
  if (errand !== undefined && !isAgain)
    return {
      message: `cannot start another \`muster run --all\`: the earlier command ${shownCommand(errand.words)} is ${errand.state === 'running' ? 'still being run on all machines' : errand.state}`,
      hint: '`muster rollout status` shows the command’s progress; `muster rollout abort` cancels it',
      later: errand.state === 'running',
    }
  if (settingsUnderWay(plan) !== null)
    return {
      message: 'cannot run a command on all machines while a rollout of new settings is under way',
      hint: 'let the rollout finish: see `muster rollout status`',
      later: true,
    }
  const tooFew = tooFewServers(voters.length, 'the cluster has no quorum while one is down')
  return tooFew === null || acceptDowntime
    ? null
    : {
        message: tooFew,
        hint: 'accept the downtime with --accept-downtime, or add servers first',
        later: false,
      }
}

const isSame = (a: readonly string[], b: readonly string[]): boolean => commandText(a) === commandText(b)

export const beginGuardedCommands = ({ members }: Plan, command: RunAll, number: number): CommandRollout => {
  const { words, reboots, drains, timeoutMs, acceptDowntime } = command
  return {
    words,
    reboots,
    drains,
    timeoutMs,
    acceptDowntime,
    number,
    state: 'running',
    reason: null,
    left: members.map(({ id }) => id),
    moved: [],
    attempt: null,
    failed: null,
  }
}

export function commandOfRolloutStep(plan: Plan, node: NodeId, by: NodeId, next: NextPlan): Plan | null {
  const { errand } = plan
  if (errand?.state !== 'running' || !errand.left.includes(node)) return null
  const { acceptDowntime } = errand
  if (guardedCommandError(plan, { node, origin: node, acceptDowntime }) !== null) return null
  if (leaderError(plan, node, by) !== null) return null
  const granted = grantCommandLock(plan, node, acceptDowntime)
  return next({ ...granted, errand: { ...errand, attempt: granted.acts } }, node, 'run')
}

export const endGuardedCommand = (plan: Plan, ran: GuardedCommandResult, next: NextPlan): Plan => {
  const name = ran.fault !== undefined ? 'run-failed' : ran.began ? 'ran' : 'returned'
  return next({ act: null, ...guardedCommandAfter(plan, ran) }, ran.node, name)
}

/** Updates the command rollout with a machine's result. A machine that never started the command is retried. */
function guardedCommandAfter(plan: Plan, ran: GuardedCommandResult): Pick<Plan, 'errand'> {
  const { errand } = plan
  const rollout = rolloutOf(plan, 'command')
  if (errand === undefined || rollout?.holder !== ran.node) return {}
  if (ran.fault !== undefined) return storeRollout(plan, failedAt(plan, rollout, ran, ran.fault))
  return ran.began
    ? storeRollout(plan, completed(plan, rollout, ran.node))
    : { errand: { ...errand, attempt: null } }
}
