/**
 * Limits how far agents may fall behind while they miss settings rollouts (rule 32 of docs/protocol.md). An agent has
 * no datastore, so it catches up in one step, even across several minor versions of Kubernetes.
 *
 * A layer is an earlier revision of the settings, together with the agents that may still run it.
 */
import type { NodeId } from '../base/ids.ts'
import type { Explanation } from '../base/problem.ts'
import { minorsAhead } from '../kubernetes/data-version.ts'
import { kubeletLagMax } from '../kubernetes/version-skew.ts'
import { absentAgentsHint, formatAgentNames } from './deferral.ts'
import type { Plan } from './plan.ts'
import { isSettingsDeferred, laggingLayers, revisionsOfServers } from './revisions.ts'
import { INTERRUPTED_ROLLOUTS_MAX } from './settings-rollout.ts'

/** Checks Kubernetes' version skew policy: a kubelet may be three minor versions behind, or two before 1.25. */
function skewError(
  plan: Plan,
  agents: readonly NodeId[],
  runningVersion: string,
  desiredVersion: string,
): Explanation | null {
  const maxMinorLag = kubeletLagMax(runningVersion)
  if (minorsAhead(desiredVersion, runningVersion) <= maxMinorLag) return null

  return {
    message: `cannot upgrade to ${desiredVersion}: ${formatAgentNames(plan, agents)} may still run ${runningVersion}, and Kubernetes allows an agent to be at most ${maxMinorLag} minor versions behind`,
    hint: absentAgentsHint(plan, agents),
  }
}

/** The plan does not know a preinstalled version, so the servers may move only one minor version away from it. */
function unknownVersionError(
  plan: Plan,
  agents: readonly NodeId[],
  desiredVersion: string,
): Explanation | null {
  const isFurtherUpgrade = revisionsOfServers(plan).some(
    ({ settings: { version } }) => version !== null && minorsAhead(desiredVersion, version) > 0,
  )
  if (!isFurtherUpgrade) return null

  return {
    message: `cannot upgrade to ${desiredVersion}: ${formatAgentNames(plan, agents)} missed the last upgrade, and may still run a preinstalled version that is too old for it`,
    hint: absentAgentsHint(plan, agents),
  }
}

/** Checks that a new settings rollout, which installs `desiredVersion`, may leave the lagging agents behind. */
export function laggingAgentsError(plan: Plan, desiredVersion: string | null): Explanation | null {
  const layers = laggingLayers(plan)
  const oldestAgents = layers.at(-1)?.nodes ?? []

  // Keep one layer free, so that the operator can still correct or roll back the new settings.
  if (isSettingsDeferred(plan) && layers.length >= INTERRUPTED_ROLLOUTS_MAX) {
    return {
      message: `cannot start another rollout: unreachable agents are on ${layers.length} different revisions of the settings, and ${formatAgentNames(plan, oldestAgents)} on the oldest one`,
      hint: absentAgentsHint(plan, oldestAgents),
    }
  }
  if (desiredVersion === null) return null

  for (const { nodes, settings } of layers.toReversed()) {
    const error =
      settings.version === null
        ? unknownVersionError(plan, nodes, desiredVersion)
        : skewError(plan, nodes, settings.version, desiredVersion)
    if (error !== null) return error
  }
  return null
}
