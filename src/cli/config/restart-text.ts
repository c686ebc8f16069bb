/** Predicts which machines restart k3s or k0s after a settings change. Each machine makes the real decision itself. */
import { isDeepStrictEqual } from 'node:util'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { type KubernetesSettings, withSharedOf } from '../../core/kubernetes/settings.ts'

/**
 * Describes which machines restart Kubernetes, for the confirmation prompt. Manifest and image changes restart nothing.
 * @param running the k3s or k0s version on the queried machine
 */
export function restartLines(
  current: ClusterSettings,
  wanted: ClusterSettings,
  running: string | null,
): string[] {
  const { k3s: to, distribution: kind } = wanted
  const from = current.k3s && withSharedOf(current.k3s, to)
  if (from === null || to === null) return []
  const differs = (key: keyof KubernetesSettings): boolean => !isDeepStrictEqual(from[key], to[key])
  const isOtherVersion = to.version !== null && to.version !== (from.version ?? running)
  if (
    isOtherVersion ||
    differs('registry') ||
    differs('flannel') ||
    (differs('server') && differs('agent'))
  ) {
    return [`${kind} restarts on one machine after another.`]
  }
  const isUnknown = differs('version') || (to.version === null && differs('artefacts'))
  const where = [
    ...(differs('server') ? ['on the servers'] : []),
    ...(differs('agent') ? ['on the agents'] : []),
    ...(differs('rules') ? ['where labels or taints change'] : []),
    ...(isUnknown ? ['where its version changes'] : []),
  ]
  return where.length === 0 ? [] : [`${kind} restarts ${where.join(' and ')}, one after another.`]
}
