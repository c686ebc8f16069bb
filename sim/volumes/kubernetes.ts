/** A minimal Kubernetes API server: resource versions, merge patches, preconditions, finalizers and evictions. */
import { KubernetesApiError } from '../../src/host/distribution/kubernetes/api-error.ts'

export interface StoredObject {
  readonly metadata: Readonly<Record<string, unknown>> & { readonly name: string }
  readonly spec?: Readonly<Record<string, unknown>>
  readonly status?: Readonly<Record<string, unknown>>
  readonly data?: Readonly<Record<string, string>>
}
/** Objects by `plural/name`. Namespaces are ignored. Objects are immutable, so a copy of the map is a backup. */
export type Objects = Map<string, StoredObject>

const isMap = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

function merged(target: unknown, patch: unknown): unknown {
  if (!isMap(patch) || !isMap(target)) return patch
  const changed = Object.entries(patch).map(([key, value]) => [key, merged(target[key], value)])
  return { ...target, ...Object.fromEntries(changed) }
}

const refusal = (status: number) =>
  new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', `status ${status}`, status)

export class FakeKubernetes {
  objects: Objects = new Map()
  #version = 0

  put(plural: string, object: StoredObject): StoredObject {
    const stored = { ...object, metadata: { ...object.metadata, resourceVersion: String(++this.#version) } }
    this.objects.set(`${plural}/${object.metadata.name}`, stored)
    return stored
  }

  /** Any budget that allows no disruption protects all pods. */
  #evict(podUrl: string, body: unknown): object {
    const isProtected = [...this.objects].some(
      ([key, { status }]) => key.startsWith('poddisruptionbudgets/') && status?.disruptionsAllowed === 0,
    )
    if (isProtected) throw refusal(429)
    const { deleteOptions } = body as { deleteOptions?: { dryRun?: string[] } }
    return this.handle(deleteOptions?.dryRun ? 'GET' : 'DELETE', podUrl, null)
  }

  handle(method: string, url: string, body: unknown): object {
    if (url.endsWith('/eviction')) return this.#evict(url.replace(/\/eviction$/, ''), body)
    const [, plural = '', name] = /v1(?:\/namespaces\/[^/]+)?\/(\w+)(?:\/([^?]+))?/.exec(url) ?? []
    const request = (body ?? {}) as StoredObject & { preconditions?: StoredObject['metadata'] }
    // muster creates its objects in kube-system, without naming the namespace in their metadata.
    const isSelected = ({ metadata: { namespace = 'kube-system' } }: StoredObject): boolean =>
      !url.includes(`metadata.namespace%21%3D${namespace}`)
    if (method === 'GET' && name === undefined)
      return {
        items: [...this.objects].flatMap(([key, object]) =>
          key.startsWith(`${plural}/`) && isSelected(object) ? object : [],
        ),
      }
    const key = `${plural}/${name ?? request.metadata.name}`
    const current = this.objects.get(key)
    if (method === 'POST') {
      if (current !== undefined) throw refusal(409)
      return this.put(plural, request)
    }
    if (current === undefined) throw refusal(404)
    if (method === 'GET') return current
    const expected = (request.preconditions ?? request.metadata)?.resourceVersion
    if (expected && expected !== current.metadata.resourceVersion) throw refusal(409)
    const patch = method === 'DELETE' ? { metadata: { deletionTimestamp: 'now' } } : request
    const next = this.put(plural, merged(current, patch) as StoredObject)
    const { finalizers } = next.metadata
    // Kubernetes gives every PersistentVolume a finalizer of its own.
    const isProtected =
      plural === 'persistentvolumes'
        ? finalizers !== null
        : Array.isArray(finalizers) && finalizers.length > 0
    if (next.metadata.deletionTimestamp && !isProtected) this.objects.delete(key)
    return next
  }
}
