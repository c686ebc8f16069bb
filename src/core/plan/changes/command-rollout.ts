/**
 * Applies `muster run --all` to the plan. The machines take the disruption lock one at a time.
 *
 * The plan stores the active command in `errand`. Its `left` lists the machines that must still run the command, and
 * its `attempt` is the ID of the lock under which a machine is running it.
 */
import type { NodeId } from '../../base/ids.ts'
import type { GuardedCommandResult } from '../change-schema.ts'
import {
  type CommandRollout,
  commandText,
  formatRedactedCommand,
  UNFINISHED_COMMANDS_MAX,
  unfinishedCommands,
  withQueue,
} from '../command-rollout.ts'
import type { Command } from '../commands.ts'
import {
  absentAgentsHint,
  blockingHint,
  formatAgentNames,
  isCommandDeferred,
  isSettingsBlocking,
} from '../deferral.ts'
import type { NextPlanBuilder, Plan } from '../plan.ts'
import { tooFewServers } from '../quorum.ts'
import { rolloutOf, storeRollout } from '../rollout.ts'
import {
  type GuardedCommandError,
  grantCommandLock,
  guardedCommandError,
  leaderLockError,
} from './guarded-command.ts'
import { endRollout, withStepCompleted, withStepFailed } from './rollout.ts'

type RunAllCommand = Extract<Command, { verb: 'run-all' }>

export function runAllError(
  plan: Plan,
  { words: args, acceptDowntime }: RunAllCommand,
): GuardedCommandError | null {
  const { voters } = plan
  const earlierRollouts = earlierCommands(plan, args)
  const blockingRollout = earlierRollouts.find((command) => !isCommandDeferred(plan, command))
  if (blockingRollout !== undefined) {
    return {
      message: `cannot start another \`muster run --all\`: the earlier command ${formatRedactedCommand(blockingRollout.words)} is ${blockingRollout.state === 'running' ? 'still being run on all machines' : blockingRollout.state}`,
      hint: blockingHint(plan, 'command'),
      isTemporary: blockingRollout.state === 'running',
    }
  }

  const [oldestRollout] = earlierRollouts
  if (oldestRollout !== undefined && earlierRollouts.length >= UNFINISHED_COMMANDS_MAX) {
    return {
      message: `cannot start another \`muster run --all\`: ${earlierRollouts.length} earlier commands already wait for unreachable agents, the oldest for ${formatAgentNames(plan, oldestRollout.left)}`,
      hint: absentAgentsHint(plan, oldestRollout.left),
      isTemporary: false,
    }
  }

  if (isSettingsBlocking(plan)) {
    return {
      message: 'cannot run a command on all machines while a rollout of new settings is under way',
      hint: blockingHint(plan, 'settings'),
      isTemporary: true,
    }
  }

  const tooFewServersError = tooFewServers(voters.length, 'the cluster has no quorum while one is down')
  return tooFewServersError === null || acceptDowntime
    ? null
    : {
        message: tooFewServersError,
        hint: 'accept the downtime with --accept-downtime, or add servers first',
        isTemporary: false,
      }
}

/**
 * Returns the unfinished commands that stay in the plan when this command begins. Repeating the newest command restarts
 * it, unless a machine is executing it, so an agent runs a weekly update only once when it returns.
 */
function earlierCommands(plan: Plan, args: readonly string[]): CommandRollout[] {
  const commands = unfinishedCommands(plan)
  const newest = commands.at(-1)
  const isRepeat =
    newest?.state === 'running' && newest.attempt === null && commandText(newest.words) === commandText(args)
  return isRepeat ? commands.slice(0, -1) : commands
}

export function beginCommandRollout(plan: Plan, command: RunAllCommand, number: number): Plan['errand'] {
  const { words: args, reboots, drains, timeoutMs, acceptDowntime } = command
  const rollout: CommandRollout = {
    words: args,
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
  const queued = earlierCommands(plan, args).map((earlierRollout) => ({ ...earlierRollout, moved: [] }))
  return withQueue(rollout, queued)
}

/** Whether a machine must run an older command before the active one. */
const hasEarlierCommand = ({ errand: activeCommand }: Plan, node: NodeId): boolean =>
  activeCommand?.queued?.some(
    ({ number, left: remainingNodes }) => number < activeCommand.number && remainingNodes.includes(node),
  ) === true

export function switchActiveCommand(plan: Plan, number: number, buildNextPlan: NextPlanBuilder): Plan | null {
  const { errand: activeCommand } = plan
  const commands = unfinishedCommands(plan)
  const chosenCommand = commands.find((command) => command.number === number)
  if (
    activeCommand?.state !== 'running' ||
    activeCommand.attempt !== null ||
    activeCommand.number === number
  ) {
    return null
  }
  if (chosenCommand === undefined) return null

  const queued = commands.filter((command) => command !== chosenCommand)
  return buildNextPlan({ errand: withQueue(chosenCommand, queued) }, null)
}

/** Ends the active command. The history distinguishes an older command, because the status shows the newest one. */
export function endCommandRollout(plan: Plan, number: number, buildNextPlan: NextPlanBuilder): Plan | null {
  const isOlder = plan.history.some(({ cause, index }) => cause === 'run-all' && index > number)
  return endRollout(plan, 'command', number, (changes, node) =>
    buildNextPlan(changes, node, isOlder ? 'errand-caught-up' : 'errand-done'),
  )
}

export function startCommandRolloutStep(
  plan: Plan,
  node: NodeId,
  leader: NodeId,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const { errand: activeCommand } = plan
  if (
    activeCommand?.state !== 'running' ||
    !activeCommand.left.includes(node) ||
    hasEarlierCommand(plan, node)
  ) {
    return null
  }

  const { acceptDowntime } = activeCommand
  if (guardedCommandError(plan, { node, origin: node, acceptDowntime }) !== null) return null
  if (leaderLockError(plan, node, leader) !== null) return null

  const lockChanges = grantCommandLock(plan, node, acceptDowntime)
  return buildNextPlan(
    { ...lockChanges, errand: { ...activeCommand, attempt: lockChanges.acts } },
    node,
    'run',
  )
}

export const endGuardedCommand = (
  plan: Plan,
  result: GuardedCommandResult,
  buildNextPlan: NextPlanBuilder,
): Plan => {
  const historyName = historyNameOf(result)
  return buildNextPlan({ act: null, ...rolloutAfterResult(plan, result) }, result.node, historyName)
}

function historyNameOf({ fault: error, began }: GuardedCommandResult): string {
  if (error !== undefined) return 'run-failed'
  return began ? 'ran' : 'returned'
}

/** Updates the command rollout with a machine's result. A machine that never started the command is retried. */
function rolloutAfterResult(plan: Plan, result: GuardedCommandResult): Pick<Plan, 'errand'> {
  const { errand: activeCommand } = plan
  const rollout = rolloutOf(plan, 'command')
  if (activeCommand === undefined || rollout?.holder !== result.node) return {}

  if (result.fault !== undefined) {
    return storeRollout(plan, withStepFailed(plan, rollout, result, result.fault))
  }
  return result.began
    ? storeRollout(plan, withStepCompleted(plan, rollout, result.node))
    : { errand: { ...activeCommand, attempt: null } }
}
