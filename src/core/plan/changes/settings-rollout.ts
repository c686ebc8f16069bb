/**
 * Applies a settings rollout to the plan: one server at a time with the leader last, then the agents.
 *
 * In the rollout, `moved` lists the machines that are done, and `under` lists the agents in their step. `before` is the
 * previous revision, and `left` lists other revisions that nodes may still run.
 */

import type { NodeId } from '../../base/ids.ts'
import { sameKubernetesSettings } from '../../kubernetes/settings.ts'
import { isSettingsBlocking } from '../deferral.ts'
import { laggingAgentsError } from '../lagging-agents.ts'
import type { NextPlanBuilder, Plan } from '../plan.ts'
import {
  agentsToUpdate,
  isNewestInUse,
  isSettingsDeferred,
  type KubernetesChange,
  kubernetesChangeError,
  laggingLayers,
  newestSettings,
  rolloutDowntimeError,
  serversToUpdate,
  settingsUnderWay,
  withNodesOnNewestSettings,
} from '../revisions.ts'
import { rolloutOf, storeRollout } from '../rollout.ts'
import type { Revision, SettingsRollout } from '../settings-rollout.ts'
import { withStepCompleted } from './rollout.ts'

/**
 * Starts a rollout of new Kubernetes settings. A server that is still applying the previous settings keeps the
 * disruption lock, because it may be down. That server needs a new approval before it applies the new settings.
 */
export function beginKubernetesChange(plan: Plan, change: KubernetesChange): Partial<Plan> | null {
  const target = newestSettings(plan)
  if (target === null || kubernetesChangeError(plan, change) !== null) return null
  if (laggingAgentsError(plan, change.settings.version) !== null) return null
  return sameKubernetesSettings(change.settings, target.settings)
    ? null
    : beginRollout(plan, target, change, false)
}

/** Starts a secret rotation. Every server must have finished the last one, because it keeps only two secrets. */
export function beginTokenRotation(plan: Plan, acceptDowntime: boolean): Partial<Plan> | null {
  const target = newestSettings(plan)
  if (target === null || isSettingsBlocking(plan) || plan.act !== null) return null
  return beginRollout(plan, target, { settings: target.settings, acceptDowntime }, true)
}

function beginRollout(
  plan: Plan,
  target: Revision,
  change: KubernetesChange,
  rotates: boolean,
): Partial<Plan> {
  const { settings, acceptDowntime } = change
  const rollout: SettingsRollout = {
    kind: 'distribution',
    number: target.revision + 1,
    state: 'done',
    reason: null,
    rotates,
    acceptDowntime,
    maxUnavailable: 1,
    before: null,
    left: [],
    moved: [],
    under: [],
    snapshot: null,
  }

  const settingsChange = { settings: { ...plan.settings, k3s: settings } }
  // The cluster's datastore has not been created yet, so the new Kubernetes settings need no rolling restart.
  if (plan.datastore.clusterId === null) return { ...settingsChange, rollout }

  const upgradeLock = plan.act?.kind === 'upgrade' ? plan.act : null
  const lockId = upgradeLock === null ? plan.acts : plan.acts + 1
  const inheritedSnapshot = upgradeLock === null ? null : (plan.rollout?.snapshot ?? null)
  const snapshotName = `muster-${rollout.number}-${plan.era.slice(0, 8)}`

  return {
    ...settingsChange,
    acts: lockId,
    act: upgradeLock === null ? plan.act : { ...upgradeLock, attempt: lockId },
    rollout: {
      ...rollout,
      state: 'running',
      ...previousRevisions(plan),
      snapshot: settings.external ? null : (inheritedSnapshot ?? { name: snapshotName, taken: false }),
    },
  }
}

/**
 * Returns the revisions that nodes may still run when a new rollout begins, including those of an unfinished rollout.
 */
function previousRevisions(plan: Plan): Pick<SettingsRollout, 'before' | 'left'> {
  const target = newestSettings(plan)
  const rollout = settingsUnderWay(plan)
  if (rollout === null || target === null) return { before: target, left: [] }
  if (isSettingsDeferred(plan)) return { before: target, left: laggingLayers(plan) }
  if (!isNewestInUse(plan)) return { before: rollout.before, left: rollout.left }

  const nodes = [...rollout.moved, ...rollout.under]
  if (plan.act?.kind === 'upgrade') nodes.push(plan.act.node)
  return { before: rollout.before, left: withNodesOnNewestSettings(plan, rollout, nodes).left }
}

export function startServerStep(
  plan: Plan,
  node: NodeId,
  leader: NodeId,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const rollout = settingsUnderWay(plan)
  if (rollout?.state !== 'running' || plan.act !== null) return null

  const remainingServers = serversToUpdate(plan)
  if (!remainingServers.includes(node) || (node === leader && remainingServers.length > 1)) return null
  if (rolloutDowntimeError(plan) !== null) return null

  const lockId = plan.acts + 1
  return buildNextPlan({ acts: lockId, act: { kind: 'upgrade', node, attempt: lockId } }, node)
}

export function withNodeUpdated(rollout: SettingsRollout | null, node: NodeId): SettingsRollout | null {
  if (rollout === null || rollout.before === null || rollout.moved.includes(node)) return rollout
  return { ...rollout, moved: [...rollout.moved, node] }
}

/** Records that the etcd snapshot that precedes a settings rollout has been taken. */
export const withSnapshotTaken = (rollout: SettingsRollout | null): SettingsRollout | null =>
  rollout === null || rollout.snapshot === null
    ? rollout
    : { ...rollout, snapshot: { ...rollout.snapshot, taken: true } }

export function startAgentStep(plan: Plan, node: NodeId, buildNextPlan: NextPlanBuilder): Plan | null {
  const rollout = settingsUnderWay(plan)
  if (rollout?.state !== 'running' || serversToUpdate(plan).length > 0) return null
  if (rollout.under.length >= rollout.maxUnavailable) return null
  if (!agentsToUpdate(plan).includes(node) || rollout.under.includes(node)) return null

  return buildNextPlan({ rollout: { ...rollout, under: [...rollout.under, node] } }, node)
}

export function completeAgentStep(
  plan: Plan,
  node: NodeId,
  number: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const rollout = rolloutOf(plan, 'settings')
  if (rollout?.number !== number || !rollout.under.some((rolloutStep) => rolloutStep.node === node)) {
    return null
  }
  return buildNextPlan(storeRollout(plan, withStepCompleted(plan, rollout, node)), node)
}

export function postponeAgentStep(
  plan: Plan,
  node: NodeId,
  number: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const rollout = settingsUnderWay(plan)
  if (rollout?.number !== number || !rollout.under.includes(node)) return null

  const agentsInStep = rollout.under.filter((id) => id !== node)
  return buildNextPlan(
    { rollout: withNodesOnNewestSettings(plan, { ...rollout, under: agentsInStep }, [node]) },
    node,
  )
}
