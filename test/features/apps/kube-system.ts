/** Fakes the ConfigMaps and Secrets of the Kubernetes API, with resource versions. */
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'
import type { ApiRequester } from '../../../src/host/distribution/kubernetes/objects.ts'

interface Stored {
  readonly metadata: { readonly name: string; readonly resourceVersion?: string }
}

/** `before` runs ahead of each request, and may delay or fail it. */
export function fakeKubeSystem(
  before: () => Promise<void> = async () => undefined,
): ApiRequester & { objects: Map<string, Stored> } {
  const objects = new Map<string, Stored>()
  let revision = 0
  const refusal = (status: number) => new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'refused', status)
  return {
    objects,
    async request(method, path, body) {
      await before()
      const given = body as Stored | undefined
      const key = method === 'POST' ? `${path}/${given?.metadata.name}` : path
      const old = objects.get(key)
      if (old === undefined && method !== 'POST') throw refusal(404)
      if (given && given.metadata.resourceVersion !== old?.metadata.resourceVersion) throw refusal(409)
      if (JSON.stringify(given ?? '').length > (4 / 3) * 1024 ** 2) throw refusal(413)
      if (given)
        objects.set(key, {
          ...given,
          metadata: { ...(old ?? given).metadata, resourceVersion: `${++revision}` },
        })
      if (method === 'DELETE') objects.delete(key)
      return JSON.stringify(objects.get(key) ?? {})
    },
  }
}
