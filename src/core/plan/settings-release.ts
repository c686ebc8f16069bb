/** Which release of muster can read these settings: an older one rejects a plan with an unknown key. */
import type { ClusterSettings } from '../ground/settings.ts'
import type { KubernetesSettings } from '../kubernetes/settings.ts'

const MANIFESTS_SINCE = 14
const ADDRESS_SINCE = 14
/** From this release on manifests change without a rollout, and only servers need them. */
export const MANIFESTS_AT_ONCE_SINCE = 15

interface Wanted {
  readonly k3s?: KubernetesSettings | null | undefined
  readonly address?: string | null | undefined
}

export const releaseFor = ({ k3s, address }: Wanted): number =>
  Math.max(k3s?.manifests === undefined ? 0 : MANIFESTS_SINCE, address == null ? 0 : ADDRESS_SINCE)

/** For a founding with older machines. `muster config apply` brings the rest later. */
export function readableBy(release: number, settings: ClusterSettings): ClusterSettings {
  if (release >= releaseFor(settings)) return settings
  const { address: _, ...known } = settings
  if (known.k3s === null) return known
  const { manifests: __, ...k3s } = known.k3s
  return { ...known, k3s }
}
