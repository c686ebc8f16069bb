/** The sandbox (pause) image, which the test pod of the serving checks runs. */
import type { ClusterSettings } from '../../core/base/settings.ts'
import { flagValues } from '../distribution/k3s/user-flags.ts'

/** The defaults of k3s and k0s. A server without a kubelet has no sandbox image of its own. */
const DEFAULT_IMAGES = ['rancher/mirrored-pause', 'quay.io/k0sproject/pause', 'registry.k8s.io/pause']

const repositoryOf = (image: string): string =>
  image.replace(/^docker\.io\//, '').replace(/(:[\w.-]+)?(@sha256:[0-9a-f]{64})?$/, '')

/**
 * Whether a server may create a test pod with the image that an agent asks for. Any tag is allowed, because the two
 * machines run different releases during an upgrade.
 * @param own the server's sandbox image
 */
export function isSandboxImage(image: string, own: string | null, k3s: ClusterSettings['k3s']): boolean {
  const configured = flagValues(k3s?.agent.args ?? [], 'pause-image')
  const known = [...DEFAULT_IMAGES, ...configured, ...(own === null ? [] : [own])]
  return known.map(repositoryOf).includes(repositoryOf(image))
}
