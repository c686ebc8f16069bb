/** Reports the problems of OS upgrades and rollbacks for the status. */

import type { Millis } from '../base/ids.ts'
import type { HostProblem } from '../base/problem.ts'
import { ISOLATED_AFTER_MS } from '../base/timing.ts'
import { planOf } from '../consensus/voters.ts'
import { isPermitted } from '../locks/permits.ts'
import { quorumShortfallIfDown } from '../locks/reboot-preview.ts'
import type { RolloutControlCommand } from '../plan/changes/rollout-control.ts'
import { bootsDesiredImage, isOsUnderWay, type OsRollout, osBreakText, osRolloutStepOf } from '../plan/os.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import { mustRollBackBeforeJoin, snapshotBeingRestored } from '../plan/rollback-restore.ts'
import { rolloutOf } from '../plan/rollout.ts'
import type { NodeState } from '../state.ts'
import { osPhase, osStepNeedingPermit } from './os-phase.ts'
import { osReadiness } from './os-report.ts'
import { trialBootDeadline } from './os-unplanned.ts'

export function osProblems(state: NodeState, now: Millis): HostProblem[] {
  const plan = planOf(state)
  if (plan === null) return []
  if (plan.os === null) return [...stagingProblems(state, plan), ...strayTrialProblems(state, plan, now)]

  return [
    ...restoreProblems(plan, plan.os),
    ...localProblems(state, plan, now),
    ...blockedRollbackProblems(state, plan, plan.os, now),
  ]
}

/** Formats a `muster rollout` command for the OS rollout, adding `--os` if another rollout is also unfinished. */
export const imageRolloutCommandText = (plan: Plan, command: RolloutControlCommand, flags = ''): string =>
  `\`muster rollout ${command}${flags}${rolloutOf(plan, 'settings') === null && rolloutOf(plan, 'command') === null ? '' : ' --os'}\``

/** Returns a hint on how to cancel a lost machine's OS upgrade, which would otherwise block the rollout forever. */
export const lostMachineHint = (plan: Plan): string =>
  isOsUnderWay(plan) ? `end the rollout step of the lost machine with ${osBreakText(plan)}, then ` : ''

/** Returns a hint that names the datastore snapshot from before the rollout, or an empty string if there is none. */
export const rolloutSnapshotHint = (plan: Plan, { snapshot }: OsRollout): string =>
  snapshot?.node == null
    ? ''
    : `; the snapshot ${snapshot.name} on ${nameOf(plan, snapshot.node)} has the datastore from before the rollout`

function restoreProblems(plan: Plan, os: OsRollout): HostProblem[] {
  const { restore } = os
  if (restore === null) return []

  const snapshotServer = nameOf(plan, restore.node)
  const code = 'os.datastore-returns'
  if (!restore.isBegun) {
    return [
      {
        code,
        message: `the datastore will be restored from the snapshot ${restore.name} once ${snapshotServer} boots ${osTargetText(os)}; the current datastore works until then`,
        hint: `${imageRolloutCommandText(plan, 'abort')} cancels the restore`,
      },
    ]
  }

  if (snapshotBeingRestored(plan) !== null) {
    return [
      {
        code,
        severity: 'warning',
        message: `the datastore is being restored from the snapshot ${restore.name} on ${snapshotServer}: Kubernetes accepts no changes until the restore finishes`,
        hint: `\`muster status\` on ${snapshotServer} shows what delays the restore; ${imageRolloutCommandText(plan, 'abort')} cancels the restore and rebuilds the datastore from another server’s data`,
      },
    ]
  }

  const serversLeftBehind = plan.members
    .filter(({ id }) => mustRollBackBeforeJoin(plan, id))
    .map(({ name }) => name)
  if (serversLeftBehind.length === 0) return []
  return [
    {
      code,
      message: `${serversLeftBehind.join(', ')} cannot rejoin the restored datastore until ${serversLeftBehind.length === 1 ? 'it boots' : 'they boot'} ${osTargetText(os)}`,
      hint: 'wait: muster rolls the servers back to that OS image automatically, one after another. `muster rollout status` shows the progress',
    },
  ]
}

function stagingProblems({ os: { observed } }: NodeState, plan: Plan): HostProblem[] {
  if (observed === null) return []

  const { problem } = osReadiness(plan, observed)
  if (problem === null) return []
  return [
    {
      code: 'os.not-staged',
      message: problem,
      hint: 'fix the cause, or run `muster upgrade` with another image; the running system is not changed',
    },
  ]
}

function localProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const { observed } = state.os
  if (observed === null) return []

  const problems = stagingProblems(state, plan)
  const runsDesiredImage = plan.os !== null && bootsDesiredImage(plan.os, observed.booted)

  if (observed.failedCheck !== null) {
    problems.push({
      code: 'os.unhealthy',
      message: `a check in os.health fails: ${observed.failedCheck}`,
      hint:
        observed.trial === null
          ? 'fix the cause of the failure, or correct os.health; until then a rollout cannot complete on this machine'
          : 'fix the cause of the failure before the rollout’s deadline, or this machine rolls back to its previous image',
    })
  }

  // Warn that this machine fell back to its previous OS image, unless the latest rollout asks for that image.
  if (observed.fallback !== null && observed.trial === null && !runsDesiredImage) {
    problems.push({
      code: 'os.fell-back',
      message: `this machine runs ${observed.booted.version ?? observed.booted.digest ?? 'what it ran before'}, not the new image: ${observed.fallback.reason}`,
      hint: 'check the journal of the failed boot for the cause; then upgrade to a corrected image',
    })
  }

  return [...problems, ...strayTrialProblems(state, plan, now)]
}

/**
 * Warns if a machine's OS upgrade has ended, but its new image is still being test-booted and is not the boot default.
 */
function strayTrialProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  const { observed } = state.os
  if (
    observed === null ||
    observed.trial === null ||
    osRolloutStepOf(plan, state.id)?.attempt === observed.trial
  ) {
    return []
  }

  const phase = osPhase(state, plan, now)
  const isRejected =
    plan.os?.isBack === true || observed.isLeaving || phase === 'failed' || phase === 'disowned'
  return [
    {
      code: 'os.stray-trial',
      message: `this machine still runs a new OS image on trial, although its step in the rollout has ended: ${isRejected ? 'the image has been rejected' : 'the image is kept if it proves healthy'}`,
      hint: 'if the image is rejected, reboot this machine to return to the previous image, but only while the other servers are healthy',
    },
  ]
}

/** Warns that this server's new OS image has failed, but rebooting into the old image could break the quorum. */
function blockedRollbackProblems(state: NodeState, plan: Plan, os: OsRollout, now: Millis): HostProblem[] {
  const { trialSince, selfRollbackAt } = state.os
  if (trialSince === null || now < trialBootDeadline(state, now) + ISOLATED_AFTER_MS) return []
  if (!isServer(plan, state.id) || selfRollbackAt !== null || isPermitted(state)) return []
  if (osStepNeedingPermit(state, plan, now) !== 'rollback') return []

  const unhealthyServers = quorumShortfallIfDown({ state, now }, plan, state.id)?.unhealthyNames ?? []
  const awaitedServers = unhealthyServers.length === 0 ? 'enough other servers' : unhealthyServers.join(', ')
  return [
    {
      code: 'os.kept-on-trial',
      message: `${osTargetText(os)} failed its trial boot on this server; to protect the quorum, the rollback waits until ${awaitedServers} ${unhealthyServers.length === 1 ? 'is' : 'are'} healthy and reachable`,
      hint: 'bring the other servers back online; this server then rolls back automatically. To roll back now, run `reboot` here, which may interrupt Kubernetes in the whole cluster',
    },
  ]
}

export function osTargetText({ target, number, isBack }: OsRollout): string {
  const name = target.version ?? `image ${target.images[0]?.digest.slice(0, 12) ?? number}`
  return isBack ? `the image before ${name}` : name
}
