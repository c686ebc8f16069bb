/** Applies `muster run --all` to the plan. The machines take the disruption lock one at a time. */
import type { NodeId } from '../../base/ids.ts'
import type { GuardedCommandResult } from '../causes.ts'
import {
  type CommandRollout,
  commandText,
  shownCommand,
  UNFINISHED_COMMANDS_MAX,
  unfinishedCommands,
  withQueue,
} from '../command-rollout.ts'
import type { Command } from '../commands.ts'
import {
  absentAgentsHint,
  agentNames,
  blockingHint,
  isCommandDeferred,
  isSettingsBlocking,
} from '../deferral.ts'
import type { NextPlan, Plan } from '../plan.ts'
import { tooFewServers } from '../quorum.ts'
import { rolloutOf, storeRollout } from '../rollout.ts'
import {
  type GuardedCommandError,
  grantCommandLock,
  guardedCommandError,
  leaderError,
} from './guarded-command.ts'
import { completed, endRollout, failedAt } from './rollout.ts'

type RunAll = Extract<Command, { verb: 'run-all' }>

export function runAllError(plan: Plan, { words, acceptDowntime }: RunAll): GuardedCommandError | null {
  const { voters } = plan
  const earlier = earlierCommands(plan, words)
  const blocking = earlier.find((command) => !isCommandDeferred(plan, command))
  if (blocking !== undefined) {
    return {
      message: `cannot start another \`muster run --all\`: the earlier command ${shownCommand(blocking.words)} is ${blocking.state === 'running' ? 'still being run on all machines' : blocking.state}`,
      hint: blockingHint(plan, 'command'),
      later: blocking.state === 'running',
    }
  }
  const [oldest] = earlier
  if (oldest !== undefined && earlier.length >= UNFINISHED_COMMANDS_MAX) {
    return {
      message: `cannot start another \`muster run --all\`: ${earlier.length} earlier commands already wait for unreachable agents, the oldest for ${agentNames(plan, oldest.left)}`,
      hint: absentAgentsHint(plan, oldest.left),
      later: false,
    }
  }
  if (isSettingsBlocking(plan)) {
    return {
      message: 'cannot run a command on all machines while a rollout of new settings is under way',
      hint: blockingHint(plan, 'settings'),
      later: true,
    }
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

/**
 * Returns the unfinished commands that stay in the plan when this command begins. Repeating the newest command restarts
 * it, unless a machine is executing it, so an agent runs a weekly update only once when it returns.
 */
function earlierCommands(plan: Plan, words: readonly string[]): CommandRollout[] {
  const commands = unfinishedCommands(plan)
  const newest = commands.at(-1)
  const isAgain =
    newest?.state === 'running' && newest.attempt === null && commandText(newest.words) === commandText(words)
  return isAgain ? commands.slice(0, -1) : commands
}

export function beginGuardedCommands(plan: Plan, command: RunAll, number: number): Plan['errand'] {
  const { words, reboots, drains, timeoutMs, acceptDowntime } = command
  const begun: CommandRollout = {
    words,
    reboots,
    drains,
    timeoutMs,
    acceptDowntime,
    number,
    state: 'running',
    reason: null,
    left: plan.members.map(({ id }) => id),
    moved: [],
    attempt: null,
    failed: null,
  }
  // Forget which machines have run the earlier commands, so that the plan of a large cluster stays small.
  const queued = earlierCommands(plan, words).map((earlier) => ({ ...earlier, moved: [] }))
  return withQueue(begun, queued)
}

/** Whether a machine must run an older command before the active one. */
const hasEarlierCommand = ({ errand }: Plan, node: NodeId): boolean =>
  errand?.queued?.some(({ number, left }) => number < errand.number && left.includes(node)) === true

export function switchCommand(plan: Plan, number: number, next: NextPlan): Plan | null {
  const { errand } = plan
  const commands = unfinishedCommands(plan)
  const chosen = commands.find((command) => command.number === number)
  if (errand?.state !== 'running' || errand.attempt !== null || errand.number === number) return null
  if (chosen === undefined) return null
  const queued = commands.filter((command) => command !== chosen)
  return next({ errand: withQueue(chosen, queued) }, null)
}

/** Ends the active command. The history distinguishes an older command, because the status shows the newest one. */
export function endCommandRollout(plan: Plan, number: number, next: NextPlan): Plan | null {
  const isOlder = plan.history.some(({ cause, index }) => cause === 'run-all' && index > number)
  return endRollout(plan, 'command', number, (changes, node) =>
    next(changes, node, isOlder ? 'errand-caught-up' : 'errand-done'),
  )
}

export function commandOfRolloutStep(plan: Plan, node: NodeId, by: NodeId, next: NextPlan): Plan | null {
  const { errand } = plan
  if (errand?.state !== 'running' || !errand.left.includes(node) || hasEarlierCommand(plan, node)) return null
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
