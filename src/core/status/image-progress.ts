/**
 * Describes a machine's progress in an OS image rollout.
 *
 * In a machine's report, `trial` is the step whose image is being test-booted, `staged` is the rollout whose image is
 * installed, and `open` says whether the maintenance window is open.
 */

import type { NodeId } from '../base/ids.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { isLeftoverTrial } from '../os/os-phase.ts'
import { osTargetText } from '../os/os-problems.ts'
import { bootsDesiredImage, type OsRollout, osRolloutStepOf } from '../plan/os.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import { parseRolloutStopReason } from '../plan/rollout-reason.ts'
import { stageLabel } from '../plan/vocabulary.ts'
import { nodeReport } from '../rollouts/node-reports.ts'

export function imageStepText(view: StateAt, plan: Plan, os: OsRollout, id: NodeId): string {
  const report = nodeReport(view, plan, id)
  if (!isAlive(view.state, id, view.now)) return 'is down: it is rebooting, or does not come up'
  if (report?.os == null) return 'is back, but has not reported which image it runs'

  const { stage, unready, os: osReport } = report
  if (osReport.problem !== null) return osReport.problem

  const deadlineText = `${Math.round(os.policy.healthDeadlineMs / 60_000)} min after its boot`
  if (osReport.trial !== null && isLeftoverTrial(os, osRolloutStepOf(plan, id)?.attempt ?? 0, osReport)) {
    return 'discards the image that an earlier rollout step left on trial, then reboots'
  }
  if (osReport.trial !== null) {
    return `${osTargetText(os)} is on trial, ${stageLabel(stage, unready)}: it has to stay healthy, or falls back ${deadlineText}`
  }
  if (bootsDesiredImage(os, osReport)) return `runs ${osTargetText(os)}, ${stageLabel(stage, unready)}`

  const cause = parseRolloutStopReason(os.reason, nameOf(plan, id))
  if (os.state === 'halted' && cause !== null) return cause

  const { window } = os.policy
  if (!osReport.open && window !== null) {
    return `missed its maintenance window, ${window}, and postpones its rollout step`
  }
  return 'is being drained, then reboots'
}

/** Describes how a machine is preparing for its rollout step. Returns null once the image is written to its slot. */
export function imagePreparation(view: StateAt, plan: Plan, os: OsRollout, id: NodeId): string | null {
  const osReport = nodeReport(view, plan, id)?.os
  if (osReport == null) {
    return 'has not reported which image it runs; if this persists, check the machine’s log'
  }
  if (osReport.problem !== null) return osReport.problem
  if (osReport.trial !== null) {
    return 'still has an image on trial, although its rollout step was cancelled: the image is kept if it stays healthy, or rolled back in the next step'
  }

  if (os.isBack && bootsDesiredImage(os, osReport)) return `runs ${osTargetText(os)}, and has to stay healthy`
  if (osReport.staged === os.number) return null
  if (osReport.fetched === null) return 'is preparing the image'

  const { bytes, size } = osReport.fetched
  return `has ${mebibytes(bytes)} of ${mebibytes(size)} MiB of the image`
}

const mebibytes = (bytes: number): string => (bytes / 1024 / 1024).toFixed(bytes < 10 * 1024 * 1024 ? 1 : 0)
