/** Validates the sandbox (pause) image that an agent requests for its test pod. */
import type { ClusterSettings } from '../../core/base/settings.ts'
import { flagValues } from '../distribution/k3s/user-flags.ts'

/**
 * The default pause images of k3s and k0s, which agents may request for a test pod. They are hard-coded, because a
 * server that runs no kubelet has no containerd to ask for its pause image.
 */
const DEFAULT_IMAGES = ['rancher/mirrored-pause', 'quay.io/k0sproject/pause', 'registry.k8s.io/pause']

const repositoryOf = (image: string): string =>
  image.replace(/^docker\.io\//, '').replace(/(:[\w.-]+)?(@sha256:[0-9a-f]{64})?$/, '')

/**
 * Whether the image that an agent requests for its test pod is a known pause image. The tag is ignored, because the
 * agent and this server may run different Kubernetes releases during an upgrade.
 * @param own this server's pause image
 */
export function isSandboxImage(image: string, own: string | null, k3s: ClusterSettings['k3s']): boolean {
  const configured = flagValues(k3s?.agent.args ?? [], 'pause-image')
  const known = [...DEFAULT_IMAGES, ...configured, ...(own === null ? [] : [own])]
  return known.map(repositoryOf).includes(repositoryOf(image))
}
