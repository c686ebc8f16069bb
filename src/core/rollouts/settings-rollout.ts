/**
 * Schedules a rollout of Kubernetes settings. A node is updated only after it has downloaded the k3s binary and images.
 * The leader need not step down for its own update, because only k3s restarts and muster keeps running.
 *
 * The plan changes keep their released names: `upgrade` starts the step of a server, `turn` starts that of an agent,
 * `turned` ends it, and `rolled` ends the rollout.
 */

import type { NodeId } from '../base/ids.ts'
import { supportsField } from '../base/levels.ts'
import { log, type StateAt, type Step } from '../base/step.ts'
import { UPGRADE_HEALTH_TIMEOUT_MS } from '../base/timing.ts'
import { isAlive, reportedStatusOf } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { isLeader } from '../consensus/voters.ts'
import { isOsUnderWay, osRolloutStepOf } from '../plan/os.ts'
import { type DisruptionLock, isServer, type Plan } from '../plan/plan.ts'
import { isSettingsDeferred, newestSettings, revisionOf, serversToUpdate } from '../plan/revisions.ts'
import { type Rollout, rolloutOf } from '../plan/rollout.ts'
import type { Revision } from '../plan/settings-rollout.ts'
import { buildJoinSettings } from '../plan/settings-to-join.ts'
import {
  haltForUnprepared,
  lastingError,
  nextRolloutNode,
  proposeHalt,
  type RolloutStrategy,
} from './rollout-steps.ts'

export function advanceSettingsRollout(step: Step, plan: Plan): string | null {
  const rollout = rolloutOf(plan, 'settings')
  if (rollout === null) return null

  const { number, state, left: remainingNodes } = rollout
  const pendingWork = 'the new settings to be everywhere'
  if (
    isSettingsDeferred(plan) &&
    remainingNodes.length > 0 &&
    !remainingNodes.some((id) => isAlive(step.state, id, step.now))
  ) {
    return null
  }

  const pendingIfRunning = state === 'running' ? pendingWork : null
  if (plan.datastore.clusterId === null || isOsUnderWay(plan)) return pendingIfRunning
  if (remainingNodes.length === 0) {
    log(step, 'info', 'rollout.done', { number })
    propose(step, { kind: 'rolled', number })
    return pendingWork
  }

  const strategy = settingsStrategy(step, plan, rollout)
  if (state !== 'running' || haltForUnprepared(step, plan, strategy)) return pendingIfRunning
  const node = nextRolloutNode(step, plan, strategy)
  if (node !== undefined) propose(step, { kind: isServer(plan, node) ? 'upgrade' : 'turn', node })
  return pendingWork
}

export function settingsStrategy(view: StateAt, plan: Plan, rollout: Rollout): RolloutStrategy {
  const { state, now } = view
  const { number, left: remainingNodes, holder } = rollout
  const target = newestSettings(plan)
  const nodesInStep = rollout.under.map(({ node }) => node)
  const servers = serversToUpdate(plan)
  const agents = remainingNodes.filter((id) => !servers.includes(id) && !nodesInStep.includes(id))

  const reportOf = (id: NodeId) => reportedStatusOf(state, id)?.distribution
  const isHealthy = (id: NodeId): boolean => reportOf(id)?.ready === true
  const isUpdating = (id: NodeId): boolean => id === holder || nodesInStep.includes(id)

  return {
    rollout,
    nextRole: servers.length > 0 ? 'servers' : 'agents',
    // Update healthy agents first, because a failure on a healthy agent clearly points to the new settings.
    waitingNodes: [...servers, ...agents.filter(isHealthy), ...agents.filter((id) => !isHealthy(id))],
    servers,
    waitReasonOf: (id) => {
      if (!isAlive(state, id, now)) return 'is unreachable, and follows once it is back'
      return isLeader(state) && reportOf(id)?.prepared !== number
        ? 'is downloading the files for the new settings'
        : null
    },
    // Do not evaluate an agent during its OS upgrade, because its health then says nothing about the new settings.
    inProgress: nodesInStep.filter((id) => osRolloutStepOf(plan, id) === null),
    unreachedNodes: [],
    stepTimeoutMs: UPGRADE_HEALTH_TIMEOUT_MS,
    // A machine that has its files and is not in its step has no error that concerns this rollout.
    errorOf: (id) =>
      reportOf(id)?.prepared === number && !isUpdating(id) ? null : (reportOf(id)?.problem ?? null),
    stepEndOf: (node) => {
      if (target !== null && isUpdated(view, node, target)) return { kind: 'turned', node, number }
      const isPostponed =
        rollout.state === 'running' && !isAlive(state, node, now) && isResumedAfterHalt(plan, node)
      return isPostponed ? { kind: 'turn-postponed', node, number } : null
    },
  }
}

/**
 * Whether the rollout has halted in this agent's step. The new settings may have cut the agent off, so the rollout
 * continues without it only after an operator has resumed it.
 */
const isResumedAfterHalt = (plan: Plan, agent: NodeId): boolean =>
  supportsField(plan, 'cause.turn-postponed') &&
  plan.history.findLast(({ cause, node }) => node === agent && ['turn', 'halt'].includes(cause))?.cause ===
    'halt'

function isUpdated({ state, now }: StateAt, node: NodeId, { revision, settings }: Revision): boolean {
  const report = reportedStatusOf(state, node)?.distribution
  if (report == null || !isAlive(state, node, now)) return false

  const runsDesiredVersion = settings.version == null || settings.version === report.version
  return report.ready && report.revision === revision && runsDesiredVersion
}

/**
 * Returns the persistent error of a server that is joining etcd, or null. If the server uses the settings of a running
 * rollout, the error also halts that rollout, because those settings may be the cause.
 */
export function watchJoiner(step: Step, plan: Plan, { node }: DisruptionLock): string | null {
  const { state, now } = step
  const report = reportedStatusOf(state, node)?.distribution
  const error = lastingError(step, state.rollouts.settings, node, report?.problem ?? null)

  const rollout = rolloutOf(plan, 'settings')
  const joinSettings = buildJoinSettings(plan, (id) => isAlive(state, id, now))
  // A server that joins etcd with older settings switches to the newest ones while it still holds the lock.
  const hasSwitched = report?.revision === revisionOf(plan)
  const isNewest = hasSwitched || joinSettings === null || joinSettings.revision.revision === revisionOf(plan)

  if (error !== null && rollout?.state === 'running' && isNewest) {
    proposeHalt(step, plan, settingsStrategy(step, plan, rollout), node, error)
  }
  return error
}

export const clearJoinError = ({ state }: Step, node: NodeId): boolean =>
  state.rollouts.settings.errorSince.delete(node)
