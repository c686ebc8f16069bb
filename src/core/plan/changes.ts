/** Applies a cause (a requested change) to the plan. Every voter runs this pure function before it signs. */

import type { Crypto } from '../base/crypto.ts'
import { assertNever } from '../base/ids.ts'
import { has, levelNeeded, levelOf } from '../base/levels.ts'
import { manifestsOf, sameManifests } from '../kubernetes/settings.ts'
import { type Cause, isValidResult, type LockResult } from './causes.ts'
import { admit } from './changes/admission.ts'
import {
  commandOfRolloutStep,
  endCommandRollout,
  endGuardedCommand,
  switchCommand,
} from './changes/command-rollout.ts'
import { applyCommand } from './changes/commands.ts'
import { abortJoin, declineLock, endLock, initialise, join, rebuild, restore } from './changes/datastore.ts'
import { deferRollout } from './changes/deferral.ts'
import { changeHeartbeat } from './changes/etcd-heartbeat.ts'
import { noteUnguarded } from './changes/guarded-command.ts'
import { beginAtLevel } from './changes/level.ts'
import {
  endRemoval,
  keepServer,
  leaveDatastore,
  promoteSpare,
  removeServer,
  rename,
} from './changes/membership.ts'
import { endReboot, failedAgent, movedImage, rebootAgent, rebootServer } from './changes/os.ts'
import { type CommandRefusal, isRefusal } from './changes/refusal.ts'
import { endRollout, haltRollout } from './changes/rollout.ts'
import { completeAgentStep, postponeAgentStep, startAgentStep, upgrade } from './changes/settings-rollout.ts'
import type { OrderedCommand } from './commands.ts'
import { HISTORY_MAX, type NextPlan, type Plan } from './plan.ts'

/** Returns the next plan, or null if the change is invalid, in which case no honest voter signs it. */
export function applyCause(crypto: Crypto, plan: Plan, cause: Cause): Plan | null {
  const result = change(crypto, plan, cause)
  return result === null || isRefusal(result) ? null : result
}

export function change(crypto: Crypto, plan: Plan, cause: Cause): Plan | CommandRefusal | null {
  const { what } = cause
  if (levelNeeded(`cause.${what.kind}`, what) > levelOf(plan)) return null

  const next: NextPlan = (changes, node, name = what.kind) => {
    const line = { index: cause.index, term: cause.term, cause: name, node, at: cause.at, by: givenBy(what) }
    const { errand, ...changed } = { ...plan, ...changes }
    return {
      ...changed,
      // Omit `errand` (the `muster run --all` rollout) if there is none. A plan with an undefined value cannot be
      // hashed.
      ...(errand !== undefined && { errand }),
      history: [
        ...changed.history,
        { ...line, ...newVersion(plan, changed), ...changedApps(plan, changed, what) },
      ].slice(-HISTORY_MAX),
    }
  }

  switch (what.kind) {
    case 'lead':
      return plan.voters.includes(cause.by) ? next({}, cause.by) : null
    case 'level':
      return beginAtLevel(plan, what)
    case 'admit':
      return admit(crypto, plan, what.record, next)
    case 'initialise':
      return initialise(plan, what.node, next)
    case 'reset':
      return rebuild(plan, what.node, next)
    case 'restore':
      return restore(plan, what.node, next)
    case 'join':
      return join(plan, what.node, next)
    case 'outcome':
    case 'declined':
    case 'landed':
    case 'ran':
      return isValidResult(crypto, plan, what) ? endWith(plan, what, next) : null
    case 'abort':
      return abortJoin(plan, what.node, what.attempt, next)
    case 'pace':
      return changeHeartbeat(plan, what.heartbeatMs, next)
    case 'upgrade':
      return upgrade(plan, what.node, cause.by, next)
    case 'turn':
      return startAgentStep(plan, what.node, next)
    case 'turned':
      return completeAgentStep(plan, what.node, what.number, next)
    case 'halt':
      return haltRollout(plan, 'settings', what, next)
    case 'rolled':
      return endRollout(plan, 'settings', what.number, next)
    case 'turn-postponed':
      return postponeAgentStep(plan, what.node, what.number, next)
    case 'defer':
      return deferRollout(plan, what.rollout, what.number, next)
    case 'reboot':
      return rebootServer(plan, what.node, cause.by, next)
    case 'os-turn':
      return rebootAgent(plan, what.node, next)
    case 'os-moved':
      return movedImage(plan, what.node, what.number, next)
    case 'os-failed':
      return failedAgent(plan, what, what.reason, next)
    case 'os-halt':
      return haltRollout(plan, 'image', what, next)
    case 'errand':
      return commandOfRolloutStep(plan, what.node, cause.by, next)
    case 'errand-halt':
      return haltRollout(plan, 'command', what, next)
    case 'errand-done':
      return endCommandRollout(plan, what.number, next)
    case 'errand-switch':
      return switchCommand(plan, what.number, next)
    case 'unguarded':
      return noteUnguarded(plan, what.node, what.since, next)
    case 'promote':
      return promoteSpare(plan, what.sealed, next)
    case 'remove':
      return removeServer(plan, what.node, what.why, next)
    case 'datastore-left':
      return leaveDatastore(plan, what.node, what.attempt, next)
    case 'left':
      return endRemoval(plan, what.node, what.attempt, next)
    case 'stay':
      return keepServer(plan, what.node, what.attempt, next)
    case 'rename':
      return rename(plan, what.node, next)
    case 'command':
      return applyCommand(crypto, plan, what, cause, next)
    default:
      return assertNever(what)
  }
}

function newVersion(plan: Plan, { settings }: Plan): { readonly version?: string } {
  const version = settings.k3s?.version ?? null
  const isNew = version !== null && version !== plan.settings.k3s?.version
  return isNew && has(plan, 'plan.history.version') ? { version } : {}
}

function changedApps(
  plan: Plan,
  changed: Plan,
  what: Cause['what'],
): Pick<Plan['history'][number], 'app' | 'changesApps'> {
  if (what.kind !== 'command' || !has(plan, 'plan.history.app')) return {}
  const { command } = what.ordered
  if (command.verb === 'manifest') return command.file === null ? {} : { app: command.name }
  if (command.verb !== 'config') return {}
  return sameManifests(manifestsOf(plan.settings.k3s), manifestsOf(changed.settings.k3s))
    ? {}
    : { changesApps: true }
}

function endWith(plan: Plan, result: LockResult, next: NextPlan): Plan | null {
  switch (result.kind) {
    case 'outcome':
      return endLock(plan, result.outcome, next)
    case 'declined':
      return declineLock(plan, result.decline, next)
    case 'landed':
      return endReboot(plan, result.landing, next)
    case 'ran':
      return endGuardedCommand(plan, result.ran, next)
  }
}

const givenBy = (what: Cause['what']): Plan['history'][number]['by'] =>
  what.kind === 'command'
    ? { who: authorOf(what.ordered), where: what.ordered.origin, why: what.ordered.why }
    : null

/** Returns a command's author. For a signed command this is the key, because the user name can be forged. */
const authorOf = ({ who, operator }: OrderedCommand): string =>
  operator === null ? who : `operator …${operator.operator.slice(-8)}`

export function applyCauses(crypto: Crypto, plan: Plan, causes: readonly Cause[]): Plan | null {
  let result: Plan | null = plan
  for (const cause of causes) {
    result = applyCause(crypto, result, cause)
    if (result === null) return null
  }
  return result
}
