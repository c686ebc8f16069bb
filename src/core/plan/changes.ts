/** Applies a requested change to the plan. Every voter runs this pure function before it signs. */

import type { Crypto } from '../base/crypto.ts'
import { assertNever } from '../base/ids.ts'
import { levelOf, requiredFormatLevel, supportsField } from '../base/levels.ts'
import { manifestsOf, sameManifests } from '../kubernetes/settings.ts'
import { isValidLockResult, type LockResult, type PlanChange } from './change-schema.ts'
import { admitNode } from './changes/admission.ts'
import {
  endCommandRollout,
  endGuardedCommand,
  startCommandRolloutStep,
  switchActiveCommand,
} from './changes/command-rollout.ts'
import { applyCommand } from './changes/commands.ts'
import {
  abortJoin,
  beginDatastoreInit,
  beginDatastoreJoin,
  beginDatastoreRebuild,
  beginSnapshotRestore,
  completeDatastoreOperation,
  declineLock,
} from './changes/datastore.ts'
import { deferRollout } from './changes/deferral.ts'
import { changeHeartbeat } from './changes/etcd-heartbeat.ts'
import { recordUnguardedReboot } from './changes/guarded-command.ts'
import { beginAtLevel } from './changes/level.ts'
import {
  cancelServerRemoval,
  endRemoval,
  leaveDatastore,
  promoteAutomatically,
  removeServer,
  takeOverName,
} from './changes/membership.ts'
import { completeImageStep, endReboot, failAgentImageStep, rebootAgent, rebootServer } from './changes/os.ts'
import { type CommandRefusal, isRefusal } from './changes/refusal.ts'
import { endRollout, haltRollout } from './changes/rollout.ts'
import {
  completeAgentStep,
  postponeAgentStep,
  startAgentStep,
  startServerStep,
} from './changes/settings-rollout.ts'
import type { CommandRequest } from './commands.ts'
import { HISTORY_MAX, type NextPlanBuilder, type Plan } from './plan.ts'

/** Returns the next plan, or null if the change is invalid, in which case no honest voter signs it. */
export function applyChange(crypto: Crypto, plan: Plan, planChange: PlanChange): Plan | null {
  const result = applyChangeOrRefuse(crypto, plan, planChange)
  return result === null || isRefusal(result) ? null : result
}

/** Like {@link applyChange}, but returns the reason if an operator's command is refused. */
export function applyChangeOrRefuse(
  crypto: Crypto,
  plan: Plan,
  planChange: PlanChange,
): Plan | CommandRefusal | null {
  const { what: details } = planChange
  if (requiredFormatLevel(`cause.${details.kind}`, details) > levelOf(plan)) return null

  const buildNextPlan = nextPlanBuilder(plan, planChange)
  switch (details.kind) {
    case 'lead':
      return plan.voters.includes(planChange.by) ? buildNextPlan({}, planChange.by) : null
    case 'level':
      return beginAtLevel(plan, details)
    case 'admit':
      return admitNode(crypto, plan, details.record, buildNextPlan)
    case 'initialise':
      return beginDatastoreInit(plan, details.node, buildNextPlan)
    case 'reset':
      return beginDatastoreRebuild(plan, details.node, buildNextPlan)
    case 'restore':
      return beginSnapshotRestore(plan, details.node, buildNextPlan)
    case 'join':
      return beginDatastoreJoin(plan, details.node, buildNextPlan)
    case 'outcome':
    case 'declined':
    case 'landed':
    case 'ran':
      return isValidLockResult(crypto, plan, details) ? applyLockResult(plan, details, buildNextPlan) : null
    case 'abort':
      return abortJoin(plan, details.node, details.attempt, buildNextPlan)
    case 'pace':
      return changeHeartbeat(plan, details.heartbeatMs, buildNextPlan)
    case 'upgrade':
      return startServerStep(plan, details.node, planChange.by, buildNextPlan)
    case 'turn':
      return startAgentStep(plan, details.node, buildNextPlan)
    case 'turned':
      return completeAgentStep(plan, details.node, details.number, buildNextPlan)
    case 'halt':
      return haltRollout(plan, 'settings', details, buildNextPlan)
    case 'rolled':
      return endRollout(plan, 'settings', details.number, buildNextPlan)
    case 'turn-postponed':
      return postponeAgentStep(plan, details.node, details.number, buildNextPlan)
    case 'defer':
      return deferRollout(plan, details.rollout, details.number, buildNextPlan)
    case 'reboot':
      return rebootServer(plan, details.node, planChange.by, buildNextPlan)
    case 'os-turn':
      return rebootAgent(plan, details.node, buildNextPlan)
    case 'os-moved':
      return completeImageStep(plan, details.node, details.number, buildNextPlan)
    case 'os-failed':
      return failAgentImageStep(plan, details, details.reason, buildNextPlan)
    case 'os-halt':
      return haltRollout(plan, 'image', details, buildNextPlan)
    case 'errand':
      return startCommandRolloutStep(plan, details.node, planChange.by, buildNextPlan)
    case 'errand-halt':
      return haltRollout(plan, 'command', details, buildNextPlan)
    case 'errand-done':
      return endCommandRollout(plan, details.number, buildNextPlan)
    case 'errand-switch':
      return switchActiveCommand(plan, details.number, buildNextPlan)
    case 'unguarded':
      return recordUnguardedReboot(plan, details.node, details.since, buildNextPlan)
    case 'promote':
      return promoteAutomatically(plan, details.sealed, buildNextPlan)
    case 'remove':
      return removeServer(plan, details.node, details.why, buildNextPlan)
    case 'datastore-left':
      return leaveDatastore(plan, details.node, details.attempt, buildNextPlan)
    case 'left':
      return endRemoval(plan, details.node, details.attempt, buildNextPlan)
    case 'stay':
      return cancelServerRemoval(plan, details.node, details.attempt, buildNextPlan)
    case 'rename':
      return takeOverName(plan, details.node, buildNextPlan)
    case 'command':
      return applyCommand(crypto, plan, details, planChange, buildNextPlan)
    default:
      return assertNever(details)
  }
}

/** Returns the function with which a change's handler builds the next plan, including the change's history entry. */
function nextPlanBuilder(plan: Plan, { what: details, index, term, at }: PlanChange): NextPlanBuilder {
  return (changes, node, historyName = details.kind) => {
    const { errand: commandRollout, ...changedPlan } = { ...plan, ...changes }
    const historyEntry = {
      index,
      term,
      cause: historyName,
      node,
      at,
      by: historyAuthorField(details),
      ...historyVersionField(plan, changedPlan),
      ...historyAppFields(plan, changedPlan, details),
    }

    return {
      ...changedPlan,
      // Omit `errand` (the `muster run --all` rollout) if there is none. A plan with an undefined value cannot be
      // hashed.
      ...(commandRollout !== undefined && { errand: commandRollout }),
      history: [...changedPlan.history, historyEntry].slice(-HISTORY_MAX),
    }
  }
}

function historyVersionField(plan: Plan, { settings }: Plan): { readonly version?: string } {
  const version = settings.k3s?.version ?? null
  const isVersionChanged = version !== null && version !== plan.settings.k3s?.version
  return isVersionChanged && supportsField(plan, 'plan.history.version') ? { version } : {}
}

function historyAppFields(
  plan: Plan,
  changedPlan: Plan,
  details: PlanChange['what'],
): Pick<Plan['history'][number], 'app' | 'changesApps'> {
  if (details.kind !== 'command' || !supportsField(plan, 'plan.history.app')) return {}

  const { command } = details.ordered
  if (command.verb === 'manifest') return command.file === null ? {} : { app: command.name }
  if (command.verb !== 'config') return {}

  return sameManifests(manifestsOf(plan.settings.k3s), manifestsOf(changedPlan.settings.k3s))
    ? {}
    : { changesApps: true }
}

function applyLockResult(plan: Plan, result: LockResult, buildNextPlan: NextPlanBuilder): Plan | null {
  switch (result.kind) {
    case 'outcome':
      return completeDatastoreOperation(plan, result.outcome, buildNextPlan)
    case 'declined':
      return declineLock(plan, result.decline, buildNextPlan)
    case 'landed':
      return endReboot(plan, result.landing, buildNextPlan)
    case 'ran':
      return endGuardedCommand(plan, result.ran, buildNextPlan)
  }
}

const historyAuthorField = (details: PlanChange['what']): Plan['history'][number]['by'] =>
  details.kind === 'command'
    ? { who: formatAuthor(details.ordered), where: details.ordered.origin, why: details.ordered.why }
    : null

/** Returns a command's author. For a signed command this is the key, because the user name can be forged. */
const formatAuthor = ({ who: userName, operator }: CommandRequest): string =>
  operator === null ? userName : `operator …${operator.operator.slice(-8)}`

/** Applies the changes in order. Returns null if any of them is invalid. */
export function applyChanges(crypto: Crypto, plan: Plan, planChanges: readonly PlanChange[]): Plan | null {
  let result: Plan | null = plan
  for (const planChange of planChanges) {
    result = applyChange(crypto, result, planChange)
    if (result === null) return null
  }
  return result
}
