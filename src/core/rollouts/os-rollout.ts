/**
 * Schedules an OS image rollout. A machine's step starts only once the image is in its inactive slot. The disruption
 * lock never times out: an unreachable holder halts the rollout, and an operator decides what to do.
 *
 * In the plan, `os.isBack` marks a rollback, `os.moved` lists the finished machines, and `os.under` the agents in their
 * step. In a machine's report, `staged` is the rollout whose image is installed, `trial` is the step whose image is
 * being test-booted, and `open` says whether the maintenance window is open.
 */

import { compareText, type NodeId } from '../base/ids.ts'
import type { StateAt, Step } from '../base/step.ts'
import { OS_ROLLOUT_STEP_TIMEOUT_MS } from '../base/timing.ts'
import { reachableVoters, transferLeadership } from '../consensus/election.ts'
import { isAlive, isSlotless } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { quorumShortfallIfDown } from '../locks/reboot-preview.ts'
import { imageRolloutCommandText } from '../os/os-problems.ts'
import type { PlanChange } from '../plan/change-schema.ts'
import { downtimeError } from '../plan/changes/os.ts'
import {
  bootsDesiredImage,
  needsOsRollback,
  type OsReport,
  type OsRollout,
  osRolloutStepOf,
  type RolloutPolicy,
} from '../plan/os.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import { firstToRollBack, mustRollBackBeforeJoin } from '../plan/rollback-restore.ts'
import { type Rollout, rolloutOf } from '../plan/rollout.ts'
import { lockLabel } from '../plan/vocabulary.ts'
import { isNodeAwaited, isNodeReady, type NodeReport, nodeReport, stageText } from './node-reports.ts'
import { failuresSince, retryingFirst } from './retry.ts'
import { haltForUnprepared, nextRolloutNode, type RolloutStrategy } from './rollout-steps.ts'

/** Starts the OS upgrade of the next machine. Always returns null, because no other operation has a lower priority. */
export function advanceOsRollout(step: Step, plan: Plan): null {
  const { os } = plan
  const rollout = rolloutOf(plan, 'image')
  if (os === null || rollout?.state !== 'running') return null

  const strategy = imageStrategy(step, plan, rollout)
  // An error on any waiting machine halts an OS upgrade. An OS rollback continues while some machine has no error.
  const hasNoError = (id: NodeId): boolean => osReportOf(step, plan, id)?.problem === null
  if (!(os.isBack && rollout.left.some(hasNoError)) && haltForUnprepared(step, plan, strategy)) return null

  const snapshotServer = firstToRollBack(os)
  if (snapshotServer !== null && os.moved.includes(snapshotServer)) {
    if (os.under.length === 0) propose(step, { kind: 'restore', node: snapshotServer })
    return null
  }

  const node = nextRolloutNode(step, plan, strategy)
  if (node === undefined) return null
  if (!isServer(plan, node)) propose(step, { kind: 'os-turn', node })
  else if (node !== step.state.id || plan.voters.length === 1) propose(step, { kind: 'reboot', node })
  else handOverLeadership(step, plan)
  return null
}

/** Transfers leadership, so that the next leader can start this server's rollout step. */
function handOverLeadership(step: Step, plan: Plan): void {
  const { state, now } = step
  const [successor] = reachableVoters(state, plan, now)
    .filter((id) => id !== state.id && isServer(plan, id))
    .sort(compareText)
  if (successor !== undefined) transferLeadership(step, successor)
}

/** Describes what would delay or limit an OS upgrade, for a dry run. */
export function describeUpgradeObstacles(
  view: StateAt,
  plan: Plan,
  { acceptDowntime }: RolloutPolicy,
): string {
  const { act: lock, members, voters } = plan
  const slotlessCount = members.filter(({ id }) => isSlotless(view.state, id)).length
  const notes: string[] = []

  if (slotlessCount > 0) {
    notes.push(
      `${slotlessCount} of ${members.length} machines ${slotlessCount === 1 ? 'has' : 'have'} no A/B slots, and will not be upgraded`,
    )
  }

  const isHealthy = (id: NodeId): boolean => isNodeReady(view, plan, id)
  if (lock !== null) {
    notes.push(`the upgrade first waits for ${nameOf(plan, lock.node)} (${lockLabel(lock.kind)})`)
  } else if (
    !acceptDowntime &&
    !voters.some((id) => isHealthy(id) && quorumShortfallIfDown(view, plan, id) === null)
  ) {
    const unhealthyNames = voters.filter((id) => !isHealthy(id)).map((id) => nameOf(plan, id))
    notes.push(
      `no server reboots until the following are healthy: ${unhealthyNames.join(', ') || 'the datastore'}`,
    )
  }

  return notes.length === 0 ? 'nothing stands in the way of the upgrade' : notes.join('; ').slice(0, 512)
}

// --- choosing the next machine -----------------------------------------------------------------------------

export function imageStrategy(view: StateAt, plan: Plan, rollout: Rollout): RolloutStrategy {
  const { os } = plan
  if (os === null) throw new Error('there is no rollout of an image')

  const { isCanaryPassed, left: remainingNodes } = rollout
  const fallbackRank = (id: NodeId): number => Number(osReportOf(view, plan, id)?.fallback != null)
  const waitReasonOf = createWaitReasonFinder(view, plan, os)
  // List the servers that must be upgraded before the agents. Skip powered-off servers, which would block the rollout.
  const servers = remainingNodes.filter((id) => isServer(plan, id) && isServerPending(view, plan, os, id))

  // Try a new OS image on agents first, even if they are still downloading it. A broken agent cannot cost the quorum.
  const isCanary = (id: NodeId): boolean =>
    !isServer(plan, id) && (waitReasonOf(id) === null || isCanaryPending(view, plan, id))

  const areAgentsNext = isCanaryPassed ? servers.length === 0 : remainingNodes.some(isCanary)
  const waitingNodes = remainingNodes.filter((id) => osRolloutStepOf(plan, id) === null)
  const failures = os.isBack ? [] : failuresSince(plan, 'upgrade-begun', ['fell-back', 'os-failed'])
  // Only a machine's first failure is retried ahead of the others.
  const failedOnce = failures.filter((id) => failures.indexOf(id) === failures.lastIndexOf(id))

  return retryingFirst(view, plan, failedOnce, {
    rollout,
    nextRole: areAgentsNext ? 'agents' : 'servers',
    // Put machines whose retry has failed too at the end, so that they cannot keep blocking the others.
    waitingNodes: [...waitingNodes].sort((a, b) => fallbackRank(a) - fallbackRank(b)),
    servers: firstToRollBack(os) === null ? servers : [],
    waitReasonOf,
    inProgress: os.under.map(({ node }) => node),
    // Machines that the rollout has not reached may already run the new OS image, for example after a reinstall.
    unreachedNodes: waitingNodes.filter((id) => plan.act?.node !== id),
    stepTimeoutMs: os.policy.healthDeadlineMs + OS_ROLLOUT_STEP_TIMEOUT_MS,
    // Count a fallback to the previous OS image as an error immediately. The machine reports the result of its upgrade
    // only once it is healthy again, which may never happen.
    errorOf: (id) => {
      const report = osReportOf(view, plan, id)
      const fallback = report?.fallback ?? null
      const isFromCurrentStep = fallback !== null && fallback.attempt === osRolloutStepOf(plan, id)?.attempt
      return report?.problem ?? (isFromCurrentStep ? fallback.reason : null)
    },
    stepEndOf: (id) => stepEndChange(view, plan, os, id),
  })
}

const osReportOf = (view: StateAt, plan: Plan, id: NodeId): NodeReport['os'] =>
  isAlive(view.state, id, view.now) ? (nodeReport(view, plan, id)?.os ?? null) : null

/** Whether the OS rollout should wait for this server. A live server whose status is not known yet is waited for. */
function isServerPending(view: StateAt, plan: Plan, os: OsRollout, id: NodeId): boolean {
  if (!isNodeAwaited(view, id)) return false
  const report = nodeReport(view, plan, id)?.os
  // Undefined means that the server has not reported yet, and null that it has no A/B slots. A rollback waits only for
  // the servers that have something to roll back.
  return report == null || !os.isBack ? report !== null : needsOsRollback(os, report)
}

/**
 * Whether this agent may become a canary for the OS rollout: it is ready and has A/B slots, or has not reported yet.
 */
function isCanaryPending(view: StateAt, plan: Plan, id: NodeId): boolean {
  const report = nodeReport(view, plan, id)
  return report === undefined ? isNodeAwaited(view, id) : report.os !== null && isNodeReady(view, plan, id)
}

const localTimeText = ({ localTime }: Pick<OsReport, 'localTime'>): string =>
  localTime === undefined ? '' : `; its local time is ${localTime}`

function createWaitReasonFinder(view: StateAt, plan: Plan, os: OsRollout): RolloutStrategy['waitReasonOf'] {
  const { number, isBack, policy } = os
  const snapshotServer = firstToRollBack(os)
  const tooFewServersError = downtimeError(plan, policy)
  const joiner = pendingJoinerName(view, plan)

  const serverWaitReason = (id: NodeId): string | null => {
    if (snapshotServer !== null && snapshotServer !== id) {
      return `waits for ${nameOf(plan, snapshotServer)} to roll back first`
    }
    if (joiner !== undefined) return `waits for ${joiner} to join the datastore`
    return tooFewServersError === null
      ? null
      : `waits: ${tooFewServersError} (${imageRolloutCommandText(plan, 'limit', ' --accept-downtime')})`
  }

  return (id) => {
    const report = osReportOf(view, plan, id)
    if (report === null) return 'has not reported which image it runs'

    // An OS upgrade waits until the node is ready. An OS rollback does not, because it may be what repairs the node.
    if (!isBack && report.trial === null && !isNodeReady(view, plan, id)) {
      return `is not ready: ${stageText(view, plan, id)}`
    }
    if (awaitsWindow(view, plan, os, id)) {
      return `waits for its maintenance window, ${policy.window}${localTimeText(report)}`
    }
    if (!report.open) return 'has just started'

    // Do not reboot a healthy machine that is test-booting an OS image. It is about to make that image its default.
    if (report.trial !== null && report.healthy) return 'keeps the image that it has on trial'
    if (report.trial === null && (report.staged !== number || (isBack && bootsDesiredImage(os, report)))) {
      return 'is not prepared yet'
    }

    return isServer(plan, id) ? serverWaitReason(id) : null
  }
}

/** Whether a machine is fit for its rollout step, but its maintenance window is closed by its own clock. */
export function awaitsWindow(view: StateAt, plan: Plan, os: OsRollout, id: NodeId): boolean {
  const report = osReportOf(view, plan, id)
  if (report === null || report.open || os.policy.window === null) return false
  return os.isBack || report.trial !== null || isNodeReady(view, plan, id)
}

/**
 * After an OS rollback has restored an etcd snapshot, returns the name of a rolled-back server that still has to join
 * etcd. Servers that are unreachable or have already failed to join are ignored.
 */
const pendingJoinerName = ({ state, now }: StateAt, plan: Plan): string | undefined =>
  plan.os?.restore?.isBegun === true
    ? plan.members.find(
        ({ id }) =>
          isServer(plan, id) &&
          !mustRollBackBeforeJoin(plan, id) &&
          !plan.datastore.members.includes(id) &&
          !plan.datastore.aborted.includes(id) &&
          isAlive(state, id, now),
      )?.name
    : undefined

// --- detecting finished machines ---------------------------------------------------------------------------

/** Returns the plan change that records an agent's success or fallback, or null while the result is open. */
function stepEndChange(view: StateAt, plan: Plan, os: OsRollout, node: NodeId): PlanChange['what'] | null {
  if (isUpdated(view, plan, os, node)) return { kind: 'os-moved', node, number: os.number }

  const stepId = osRolloutStepOf(plan, node)?.attempt
  const fallback = osReportOf(view, plan, node)?.fallback
  if (stepId === undefined || fallback?.attempt !== stepId || !isNodeReady(view, plan, node)) return null
  return { kind: 'os-failed', node, attempt: stepId, reason: fallback.reason }
}

function isUpdated(view: StateAt, plan: Plan, os: OsRollout, node: NodeId): boolean {
  const report = osReportOf(view, plan, node)
  if (report === null || !isNodeReady(view, plan, node)) return false
  return bootsDesiredImage(os, report) && report.trial === null && report.healthy
}
