/** Looks up a manifest's objects in Kubernetes, and checks with a dry run whether the API server would accept them. */

import * as z from 'zod'
import { isRecord } from '../../host/base/files/json.ts'
import { KubernetesApiError } from '../../host/distribution/kubernetes/api.ts'
import { hasStatus } from '../../host/distribution/kubernetes/api-error.ts'
import { listObjects, type Requests, readObject } from '../../host/distribution/kubernetes/objects.ts'
import { metadataSchema } from '../../host/distribution/kubernetes/schemas.ts'
import { objectText, type ServedKind } from './app-report.ts'
import type { WantedObject } from './manifest-content.ts'
import type { Refusal } from './refusals.ts'

const resourceSchema = z.object({
  name: z.string(),
  kind: z.string(),
  namespaced: z.boolean(),
  verbs: z.array(z.string()).nullish(),
})
type Resource = z.infer<typeof resourceSchema>
const resourcesSchema = z.object({ resources: z.array(resourceSchema).nullish() })
const versionSchema = z.object({ groupVersion: z.string() })
const groupsSchema = z.object({
  groups: z.array(
    z.object({ preferredVersion: versionSchema, versions: z.array(versionSchema).default([]) }),
  ),
})
const storedSchema = z.object({ metadata: metadataSchema })
export type StoredObject = z.infer<typeof storedSchema>

type ObjectName = Omit<WantedObject, 'value'>

/** The object kinds to which Kubernetes copies a Service's labels. They look like part of an app, but are generated. */
const COPIES = ['Endpoints', 'EndpointSlice']

/** Reads objects of any kind. It caches API discovery, so create a new instance for each check. */
export class ClusterObjects {
  readonly #api: Requests
  readonly #defaultNamespace: string | null
  readonly #resources = new Map<string, Promise<readonly Resource[]>>()

  /** @param defaultNamespace the namespace for objects that specify none, or null if k3s or k0s has no default */
  constructor(api: Requests, defaultNamespace: string | null) {
    this.#api = api
    this.#defaultNamespace = defaultNamespace
  }

  async serves(apiVersion: string, kind: string): Promise<boolean> {
    return (await this.#resourcesOf(apiVersion)).some((each) => each.kind === kind)
  }

  async servedKinds(): Promise<ServedKind[]> {
    const groups = (await readObject(this.#api, '/apis', groupsSchema))?.groups ?? []
    const kinds: ServedKind[] = []
    for (const { groupVersion: apiVersion } of [
      { groupVersion: 'v1' },
      ...groups.flatMap(({ versions }) => versions),
    ]) {
      for (const { kind, namespaced } of await this.#resourcesOf(apiVersion).catch(() => [])) {
        kinds.push({ apiVersion, kind, namespaced })
      }
    }
    return kinds
  }

  /** Returns the namespace in which the object is created, or null for a cluster-scoped kind. */
  async namespaceOf({ apiVersion, kind, namespace }: ObjectName): Promise<string | null> {
    const resource = (await this.#resourcesOf(apiVersion)).find((each) => each.kind === kind)
    return resource?.namespaced === false ? null : (namespace ?? this.#defaultNamespace)
  }

  async stored(object: ObjectName): Promise<StoredObject | null> {
    const place = await this.#placeOf(object)
    return 'reason' in place ? null : await readObject(this.#api, place.object, storedSchema)
  }

  /** Like `stored`, but returns all fields of the object. */
  async live(object: ObjectName): Promise<Record<string, unknown> | null> {
    const place = await this.#placeOf(object)
    return 'reason' in place ? null : await readObject(this.#api, place.object, z.looseObject({}))
  }

  /**
   * Applies an object as a server-side dry run. Returns Kubernetes' error, or null if the object would be accepted.
   * @param last the previously applied version; fields that only this version has are removed
   */
  async refusalOf(object: WantedObject, last: unknown = null): Promise<Refusal | null> {
    const about = objectText(object)
    const place = await this.#placeOf(object)
    if ('reason' in place) return { ...place, reason: `${about}: ${place.reason}` }
    const isNew = (await this.stored(object)) === null
    // Check for resourceVersion here, because the API server rejects it in a real create but not in a dry run.
    if (
      isNew &&
      (Reflect.get(Object(Reflect.get(object.value, 'metadata')), 'resourceVersion') ?? '') !== ''
    ) {
      return { reason: `${about}: resourceVersion should not be set on objects to be created` }
    }
    try {
      if (isNew) await this.#api.request('POST', `${place.list}?dryRun=All`, object.value)
      else await this.#api.request('PATCH', `${place.object}?dryRun=All`, Object(patchOf(last, object.value)))
      return null
    } catch (error) {
      if (!(error instanceof KubernetesApiError) || error.status === null) throw error
      // A conflict on create is not an error, because it means that k3s or k0s has just created the object.
      return error.status === 409 && isNew ? null : { reason: `${about}: ${error.message}` }
    }
  }

  /** Returns an object with this label that no other object owns, or null. */
  async anyLabelled(label: string): Promise<string | null> {
    const groups = (await readObject(this.#api, '/apis', groupsSchema))?.groups ?? []
    for (const apiVersion of ['v1', ...groups.map(({ preferredVersion }) => preferredVersion.groupVersion)]) {
      const resources = await this.#resourcesOf(apiVersion).catch((error: unknown) => {
        // An aggregated API, such as the metrics server, may be down. Any other error could hide an object.
        if (apiVersion !== 'v1' && hasStatus(error, 503)) return []
        throw error
      })
      for (const { name, kind, verbs } of resources) {
        if (!verbs?.includes('delete') || !verbs.includes('list') || COPIES.includes(kind)) continue
        const path = `${pathOf(apiVersion)}/${name}`
        const items = await listObjects(this.#api, path, storedSchema, { labelSelector: label })
        const left = items.find(({ metadata }) => metadata.ownerReferences.length === 0)?.metadata
        if (left !== undefined) {
          return objectText({ kind, namespace: left.namespace || null, name: left.name })
        }
      }
    }
    return null
  }

  async #placeOf({
    apiVersion,
    kind,
    namespace,
    name,
  }: ObjectName): Promise<{ readonly list: string; readonly object: string } | Refusal> {
    const resource = (await this.#resourcesOf(apiVersion)).find((each) => each.kind === kind)
    if (resource === undefined) return { reason: `no matches for kind "${kind}" in version "${apiVersion}"` }
    const inside = namespace ?? this.#defaultNamespace
    if (resource.namespaced && inside === null) {
      return { reason: 'it names no namespace, and k0s needs one', omission: 'namespace' }
    }
    if (/^\.{0,2}$/.test(name)) return { reason: 'it has no name', omission: 'name' }
    const scope = resource.namespaced ? `/namespaces/${encodeURIComponent(inside ?? '')}` : ''
    const list = `${pathOf(apiVersion)}${scope}/${resource.name}`
    return { list, object: `${list}/${encodeURIComponent(name)}` }
  }

  #resourcesOf(apiVersion: string): Promise<readonly Resource[]> {
    if (!/^(v1|[a-z0-9][a-z0-9.-]*\/[a-z0-9]+)$/.test(apiVersion)) return Promise.resolve([])
    const known =
      this.#resources.get(apiVersion) ??
      readObject(this.#api, pathOf(apiVersion), resourcesSchema).then((list) =>
        (list?.resources ?? []).filter(({ name }) => !name.includes('/')),
      )
    this.#resources.set(apiVersion, known)
    return known
  }
}

const pathOf = (apiVersion: string): string => (apiVersion === 'v1' ? '/api/v1' : `/apis/${apiVersion}`)

/** Builds a JSON merge patch that sets every field of `next`, and removes the fields that exist only in `last`. */
function patchOf(last: unknown, next: unknown): unknown {
  if (!isRecord(last) || !isRecord(next)) return next
  const gone = Object.keys(last).map((key) => [key, null])
  const set = Object.entries(next).map(([key, value]) => [key, patchOf(last[key], value)])
  return Object.fromEntries([...gone, ...set])
}
