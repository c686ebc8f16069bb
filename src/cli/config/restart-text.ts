/** Predicts which machines restart k3s or k0s after a settings change. Each machine makes the real decision itself. */
import { isDeepStrictEqual } from 'node:util'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { settingsFetchedByAgents } from '../../core/kubernetes/fetched-settings.ts'
import { type KubernetesSettings, withManifestsFrom } from '../../core/kubernetes/settings.ts'

/**
 * Describes which machines restart Kubernetes, for the confirmation prompt. Manifest and image changes restart nothing.
 * @param runningVersion the k3s or k0s version on the queried machine
 */
export function restartLines(
  current: ClusterSettings,
  desired: ClusterSettings,
  runningVersion: string | null,
): string[] {
  const { k3s: to, distribution } = desired
  const from = current.k3s && withManifestsFrom(current.k3s, to)
  if (from === null || to === null) return []

  const differs = (key: keyof KubernetesSettings): boolean => !isDeepStrictEqual(from[key], to[key])
  const isOtherVersion = to.version !== null && to.version !== (from.version ?? runningVersion)
  const agentsFetchChange =
    distribution === 'k3s' && settingsFetchedByAgents(from) !== settingsFetchedByAgents(to)
  if (isOtherVersion || differs('registry') || agentsFetchChange || (differs('server') && differs('agent'))) {
    return [`${distribution} restarts on one machine after another.`]
  }

  const mayChangeVersion = differs('version') || (to.version === null && differs('artefacts'))
  const scopes = [
    ...(differs('server') ? ['on the servers'] : []),
    ...(differs('agent') ? ['on the agents'] : []),
    ...(differs('rules') ? ['where labels or taints change'] : []),
    ...(mayChangeVersion ? ['where its version changes'] : []),
  ]
  return scopes.length === 0 ? [] : [`${distribution} restarts ${scopes.join(' and ')}, one after another.`]
}
