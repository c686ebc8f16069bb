/**
 * Decides whether an unfinished rollout of settings or of a command blocks other work (rule 32 of docs/protocol.md).
 * The leader defers a rollout that waits only for unreachable agents. A deferred rollout blocks nothing, except while
 * a returning agent is in its rollout step, or after the rollout has halted or was paused.
 */

import type { NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import { FIELD_LEVELS, supportsField } from '../base/levels.ts'
import { type CommandRollout, unfinishedCommands } from './command-rollout.ts'
import { isOsUnderWay, osBreakText } from './os.ts'
import { isServer, nameOf, type Plan } from './plan.ts'
import { agentsToUpdate, hasOnlyAgentsLeft, isSettingsDeferred, settingsUnderWay } from './revisions.ts'
import { rolloutOf } from './rollout.ts'

export const DEFERRABLE_KINDS = ['command', 'settings'] as const
export type DeferrableKind = (typeof DEFERRABLE_KINDS)[number]

const hasOnlyAgentsToRun = (
  plan: Plan,
  { state, attempt: lockId, left: remainingNodes }: CommandRollout,
): boolean => state === 'running' && lockId === null && !remainingNodes.some((id) => isServer(plan, id))

export const isCommandDeferred = (plan: Plan, command: CommandRollout): boolean =>
  command.isDeferred === true && hasOnlyAgentsToRun(plan, command)

/** Returns the agents that a running rollout has left. Returns none if a server is left or a step is in progress. */
export function onlyAgentsLeft(plan: Plan, kind: DeferrableKind): readonly NodeId[] {
  if (kind === 'settings') return hasOnlyAgentsLeft(plan) ? agentsToUpdate(plan) : []
  return plan.errand !== undefined && hasOnlyAgentsToRun(plan, plan.errand) ? plan.errand.left : []
}

export const blockingCommand = (plan: Plan): CommandRollout | undefined =>
  unfinishedCommands(plan).find((command) => !isCommandDeferred(plan, command))

export const isSettingsBlocking = (plan: Plan): boolean =>
  settingsUnderWay(plan) !== null && !isSettingsDeferred(plan)

/** Whether OS upgrades must wait for a settings rollout. They do not wait for one that is paused or halted. */
export const isSettingsRunning = (plan: Plan): boolean =>
  isSettingsBlocking(plan) && rolloutOf(plan, 'settings')?.state === 'running'

export const isDeferred = (plan: Plan, kind: DeferrableKind): boolean =>
  kind === 'settings'
    ? isSettingsDeferred(plan)
    : plan.errand !== undefined && blockingCommand(plan) === undefined

/** Returns the ways to end a rollout's wait for these agents. */
export function absentAgentsHint(plan: Plan, agents: readonly NodeId[]): string {
  const names = agents.map((id) => nameOf(plan, id))
  return names.length === 1
    ? `bring ${names[0]} back online so that it catches up, or remove it with \`muster node remove ${names[0]}\``
    : `bring ${formatAgentNames(plan, agents)} back online so that they catch up, or remove them with \`muster node remove NAME\``
}

export function formatAgentNames(plan: Plan, agents: readonly NodeId[]): string {
  return joinNames(agents.map((id) => nameOf(plan, id)).sort())
}

/** Returns the hint for work that is refused because a rollout of this kind is unfinished. */
export function blockingHint(plan: Plan, kind: DeferrableKind): string {
  const state = rolloutOf(plan, kind)?.state
  const abortHint = kind === 'command' ? '; `muster rollout abort` cancels the command' : ''

  if (state === 'paused') return `continue the paused rollout with \`muster rollout resume\`${abortHint}`
  if (state === 'halted') {
    return `\`muster rollout status\` shows why the rollout has halted. Fix the cause, and run \`muster rollout resume\`${abortHint}`
  }

  const agents = supportsField(plan, 'cause.defer') ? [] : onlyAgentsLeft(plan, kind)
  if (agents.length === 0) return `let the rollout finish: see \`muster rollout status\`${abortHint}`
  return `the rollout has only ${formatAgentNames(plan, agents)} left. If it waits for a machine that is off, ${absentAgentsHint(plan, agents)}${abortHint}. From format level ${FIELD_LEVELS['cause.defer']} on, unreachable agents block no other work`
}

/** Returns the hint for work that is refused during a settings rollout or an OS upgrade. */
export function rolloutHint(plan: Plan): string {
  if (isOsUnderWay(plan)) {
    return `wait until the machine is back; if it never comes back, run ${osBreakText(plan)}`
  }
  return isSettingsBlocking(plan) ? blockingHint(plan, 'settings') : 'see `muster rollout status --os`'
}
