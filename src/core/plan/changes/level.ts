/** Raises the plan's format level (base/levels.ts). The level is never lowered. */

import { levelOf, MAX_FORMAT_LEVEL, requiredFormatLevel, supportsField } from '../../base/levels.ts'
import { labelsInHistory } from '../../old-formats/key-labels.ts'
import { fromOldPlan } from '../../old-formats/plan.ts'
import type { PlanChange } from '../change-schema.ts'
import { labelsOfKeys } from '../key-labels.ts'
import { isOsUnderWay, osBreakText, osRolloutRemainingNodes } from '../os.ts'
import type { Plan } from '../plan.ts'
import { type CommandRefusal, refusal } from './refusal.ts'

/** Applies `muster level raise`. */
export function raiseLevel(plan: Plan, level: number): Plan | CommandRefusal {
  const { os } = plan
  if (level <= levelOf(plan)) {
    return refusal(`the cluster has format level ${levelOf(plan)} already`, 'nothing needs to be done')
  }
  if (level > MAX_FORMAT_LEVEL) {
    return refusal(
      `the leader’s muster version supports no format level above ${MAX_FORMAT_LEVEL}`,
      'update muster on the leader first',
    )
  }

  if (isOsUnderWay(plan)) {
    return refusal(
      'cannot raise the format level during an OS upgrade: a machine may still roll back to an older muster version',
      `wait until the machine is back; if it never comes back, run ${osBreakText(plan)}`,
      true,
    )
  }
  if (os?.isBack === true && os.state !== 'aborted' && osRolloutRemainingNodes(plan, os).length > 0) {
    return refusal(
      'cannot raise the format level: machines are rolling back to their previous image, which may have an older muster version',
      'let the rollback finish, or end it with `muster rollout abort --os`',
    )
  }

  const raisedPlan = { ...fromOldPlan(plan), level, raisedFrom: levelOf(plan) }
  return supportsField(raisedPlan, 'plan.labels') && !supportsField(plan, 'plan.labels')
    ? withLabelsOfHistory(raisedPlan)
    : raisedPlan
}

function withLabelsOfHistory(plan: Plan): Plan {
  const { operators, readers = [] } = plan.settings
  const labels = labelsInHistory([...operators, ...readers], plan.history)
  return { ...plan, labels: labelsOfKeys(plan.settings, labels) }
}

/**
 * Sets a new cluster's format level and initial settings. Returns null once an operator has run any command, because
 * the initial settings could overwrite the operator's changes.
 */
export function beginAtLevel(
  plan: Plan,
  { level, settings }: Extract<PlanChange['what'], { kind: 'level' }>,
): Plan | null {
  const isSupportedLevel =
    level > levelOf(plan) && level <= MAX_FORMAT_LEVEL && requiredFormatLevel('settings', settings) <= level
  if (!isSupportedLevel || plan.level !== undefined || plan.commands.length > 0) return null

  const convertedPlan = fromOldPlan(plan)
  // Add only the settings that the plan lacks, so that the leader cannot override those agreed at bootstrap.
  return { ...convertedPlan, level, settings: { ...settings, ...convertedPlan.settings } }
}

export const levelRefusal = (plan: Plan, requiredLevel: number): CommandRefusal | null =>
  requiredLevel <= levelOf(plan)
    ? null
    : refusal(
        `this change needs format level ${requiredLevel}, and the cluster has level ${levelOf(plan)}`,
        'run `muster level raise` first',
      )
