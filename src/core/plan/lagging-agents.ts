/**
 * Limits how far agents may fall behind while they miss settings rollouts (rule 32 of docs/protocol.md). An agent has
 * no datastore, so it catches up in one step, even across several minor versions of Kubernetes.
 */
import type { NodeId } from '../base/ids.ts'
import type { Explanation } from '../base/problem.ts'
import { kubeletLagMax, minorsAhead } from '../kubernetes/version-skew.ts'
import { absentAgentsHint, agentNames } from './deferral.ts'
import type { Plan } from './plan.ts'
import { isSettingsDeferred, laggingLayers, revisionsOfServers } from './revisions.ts'
import { LEFT_MAX } from './settings-rollout.ts'

/** Checks Kubernetes' version skew policy: a kubelet may be three minor versions behind, or two before 1.25. */
function skewError(
  plan: Plan,
  agents: readonly NodeId[],
  running: string,
  wanted: string,
): Explanation | null {
  const allowed = kubeletLagMax(running)
  if (minorsAhead(wanted, running) <= allowed) return null
  return {
    message: `cannot upgrade to ${wanted}: ${agentNames(plan, agents)} may still run ${running}, and Kubernetes allows an agent to be at most ${allowed} minor versions behind`,
    hint: absentAgentsHint(plan, agents),
  }
}

/** The plan does not know a preinstalled version, so the servers may move only one minor version away from it. */
function unknownVersionError(plan: Plan, agents: readonly NodeId[], wanted: string): Explanation | null {
  const isFurther = revisionsOfServers(plan).some(
    ({ settings: { version } }) => version !== null && minorsAhead(wanted, version) > 0,
  )
  if (!isFurther) return null
  return {
    message: `cannot upgrade to ${wanted}: ${agentNames(plan, agents)} missed the last upgrade, and may still run a preinstalled version that is too old for it`,
    hint: absentAgentsHint(plan, agents),
  }
}

/** Checks that a new settings rollout, which installs the version `wanted`, may leave the lagging agents behind. */
export function laggingAgentsError(plan: Plan, wanted: string | null): Explanation | null {
  const layers = laggingLayers(plan)
  const oldest = layers.at(-1)?.nodes ?? []
  // Keep one layer free, so that the operator can still correct or roll back the new settings.
  if (isSettingsDeferred(plan) && layers.length >= LEFT_MAX) {
    return {
      message: `cannot start another rollout: unreachable agents are on ${layers.length} different revisions of the settings, and ${agentNames(plan, oldest)} on the oldest one`,
      hint: absentAgentsHint(plan, oldest),
    }
  }
  if (wanted === null) return null

  for (const { nodes, settings } of layers.toReversed()) {
    const error =
      settings.version === null
        ? unknownVersionError(plan, nodes, wanted)
        : skewError(plan, nodes, settings.version, wanted)
    if (error !== null) return error
  }
  return null
}
