import { join } from 'node:path'
import type { KubernetesKind } from '../../core/ground/settings.ts'
import { DEFAULT_DATA_DIRECTORY } from '../distribution/kubernetes/paths.ts'

/** Where a server's program finds a manifest, and what it calls the Addon or stack that owns the objects. */
export function manifestPlace(
  kind: KubernetesKind,
  dataDirectory: string | null,
  name: string,
): { readonly path: string; readonly owner: string } {
  const owner = `muster-app-${name}`
  const inside = kind === 'k3s' ? `server/manifests/${owner}.yaml` : `manifests/${owner}/manifest.yaml`
  return { path: join(dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind], inside), owner }
}
