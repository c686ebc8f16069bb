/** Applies a settings rollout to the plan: one server at a time with the leader last, then the agents. */

import type { NodeId } from '../../base/ids.ts'
import { sameKubernetes } from '../../kubernetes/settings.ts'
import { isSettingsBlocking } from '../deferral.ts'
import { laggingAgentsError } from '../lagging-agents.ts'
import type { NextPlan, Plan } from '../plan.ts'
import {
  agentsLeft,
  asksForDowntime,
  isNewestInUse,
  isSettingsDeferred,
  type KubernetesChange,
  kubernetesChangeError,
  laggingLayers,
  newestSettings,
  serversLeft,
  settingsUnderWay,
  withNewest,
} from '../revisions.ts'
import { rolloutOf, storeRollout } from '../rollout.ts'
import type { Revision, SettingsRollout } from '../settings-rollout.ts'
import { completed } from './rollout.ts'

/**
 * Starts a rollout of new Kubernetes settings. A server that is still applying the previous settings keeps the
 * disruption lock, because it may be down. That server needs a new approval before it applies the new settings.
 */
export function changeKubernetes(plan: Plan, change: KubernetesChange): Partial<Plan> | null {
  const target = newestSettings(plan)
  if (target === null || kubernetesChangeError(plan, change) !== null) return null
  if (laggingAgentsError(plan, change.settings.version) !== null) return null
  return sameKubernetes(change.settings, target.settings) ? null : begin(plan, target, change, false)
}

/** Starts a secret rotation. Every server must have finished the last one, because it keeps only two secrets. */
export function rotateK3s(plan: Plan, acceptDowntime: boolean): Partial<Plan> | null {
  const target = newestSettings(plan)
  if (target === null || isSettingsBlocking(plan) || plan.act !== null) return null
  return begin(plan, target, { settings: target.settings, acceptDowntime }, true)
}

function begin(plan: Plan, target: Revision, change: KubernetesChange, rotates: boolean): Partial<Plan> {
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
  const changed = { settings: { ...plan.settings, k3s: settings } }
  // The cluster's datastore has not been created yet, so the new Kubernetes settings need no rolling restart.
  if (plan.datastore.clusterId === null) return { ...changed, rollout }
  const held = plan.act?.kind === 'upgrade' ? plan.act : null
  const acts = held === null ? plan.acts : plan.acts + 1
  const inherited = held === null ? null : (plan.rollout?.snapshot ?? null)
  const name = `muster-${rollout.number}-${plan.era.slice(0, 8)}`
  return {
    ...changed,
    acts,
    act: held === null ? plan.act : { ...held, attempt: acts },
    rollout: {
      ...rollout,
      state: 'running',
      ...layersBefore(plan),
      snapshot: settings.external ? null : (inherited ?? { name, taken: false }),
    },
  }
}

function layersBefore(plan: Plan): Pick<SettingsRollout, 'before' | 'left'> {
  const target = newestSettings(plan)
  const rollout = settingsUnderWay(plan)
  if (rollout === null || target === null) return { before: target, left: [] }
  if (isSettingsDeferred(plan)) return { before: target, left: laggingLayers(plan) }
  if (!isNewestInUse(plan)) return { before: rollout.before, left: rollout.left }
  const nodes = [...rollout.moved, ...rollout.under]
  if (plan.act?.kind === 'upgrade') nodes.push(plan.act.node)
  return { before: rollout.before, left: withNewest(plan, rollout, nodes).left }
}

export function upgrade(plan: Plan, node: NodeId, by: NodeId, next: NextPlan): Plan | null {
  const rollout = settingsUnderWay(plan)
  if (rollout?.state !== 'running' || plan.act !== null) return null
  const left = serversLeft(plan)
  if (!left.includes(node) || (node === by && left.length > 1)) return null
  if (asksForDowntime(plan) !== null) return null
  const acts = plan.acts + 1
  return next({ acts, act: { kind: 'upgrade', node, attempt: acts } }, node)
}

export function movedBy(rollout: SettingsRollout | null, node: NodeId): SettingsRollout | null {
  if (rollout === null || rollout.before === null || rollout.moved.includes(node)) return rollout
  return { ...rollout, moved: [...rollout.moved, node] }
}

/** Records that the etcd snapshot that precedes a settings rollout has been taken. */
export const withSnapshot = (rollout: SettingsRollout | null): SettingsRollout | null =>
  rollout === null || rollout.snapshot === null
    ? rollout
    : { ...rollout, snapshot: { ...rollout.snapshot, taken: true } }

export function startAgentStep(plan: Plan, node: NodeId, next: NextPlan): Plan | null {
  const rollout = settingsUnderWay(plan)
  if (rollout?.state !== 'running' || serversLeft(plan).length > 0) return null
  if (rollout.under.length >= rollout.maxUnavailable) return null
  if (!agentsLeft(plan).includes(node) || rollout.under.includes(node)) return null
  return next({ rollout: { ...rollout, under: [...rollout.under, node] } }, node)
}

export function completeAgentStep(plan: Plan, node: NodeId, number: number, next: NextPlan): Plan | null {
  const rollout = rolloutOf(plan, 'settings')
  if (rollout?.number !== number || !rollout.under.some((rolloutStep) => rolloutStep.node === node)) {
    return null
  }
  return next(storeRollout(plan, completed(plan, rollout, node)), node)
}

export function postponeAgentStep(plan: Plan, node: NodeId, number: number, next: NextPlan): Plan | null {
  const rollout = settingsUnderWay(plan)
  if (rollout?.number !== number || !rollout.under.includes(node)) return null
  const under = rollout.under.filter((id) => id !== node)
  return next({ rollout: withNewest(plan, { ...rollout, under }, [node]) }, node)
}
