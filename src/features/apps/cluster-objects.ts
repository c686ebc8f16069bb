/** Looks up a manifest's objects in Kubernetes, and checks with a dry run whether the API server would accept them. */

import * as z from 'zod'
import { isRecord } from '../../host/base/files/json.ts'
import { KubernetesApiError } from '../../host/distribution/kubernetes/api.ts'
import { hasStatus } from '../../host/distribution/kubernetes/api-error.ts'
import { type ApiRequester, listObjects, readObject } from '../../host/distribution/kubernetes/objects.ts'
import { metadataSchema } from '../../host/distribution/kubernetes/schemas.ts'
import { formatAppObject, type ServedKind } from './app-report.ts'
import type { DesiredObject } from './manifest-content.ts'
import type { ApplyRefusal } from './refusals.ts'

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
const storedObjectSchema = z.object({ metadata: metadataSchema })
export type StoredObject = z.infer<typeof storedObjectSchema>

type ObjectName = Omit<DesiredObject, 'value'>

/** The object kinds to which Kubernetes copies a Service's labels. They look like part of an app, but are generated. */
const GENERATED_SERVICE_KINDS = ['Endpoints', 'EndpointSlice']

/** Reads objects of any kind. It caches API discovery, so create a new instance for each check. */
export class ClusterObjects {
  readonly #api: ApiRequester
  readonly #defaultNamespace: string | null
  readonly #resources = new Map<string, Promise<readonly Resource[]>>()

  /** @param defaultNamespace the namespace for objects that specify none, or null if k3s or k0s has no default */
  constructor(api: ApiRequester, defaultNamespace: string | null) {
    this.#api = api
    this.#defaultNamespace = defaultNamespace
  }

  async serves(apiVersion: string, kind: string): Promise<boolean> {
    return (await this.#resourcesOf(apiVersion)).some((candidate) => candidate.kind === kind)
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
    const resource = (await this.#resourcesOf(apiVersion)).find((candidate) => candidate.kind === kind)
    return resource?.namespaced === false ? null : (namespace ?? this.#defaultNamespace)
  }

  async readMetadata(object: ObjectName): Promise<StoredObject | null> {
    const paths = await this.#apiPathsOf(object)
    return 'reason' in paths ? null : await readObject(this.#api, paths.object, storedObjectSchema)
  }

  /** Like `readMetadata`, but returns all fields of the object. */
  async readFull(object: ObjectName): Promise<Record<string, unknown> | null> {
    const paths = await this.#apiPathsOf(object)
    return 'reason' in paths ? null : await readObject(this.#api, paths.object, z.looseObject({}))
  }

  /**
   * Applies an object as a server-side dry run. Returns Kubernetes' error, or null if the object would be accepted.
   * @param previous the previously applied version; fields that only this version has are removed
   */
  async dryRunApply(object: DesiredObject, previous: unknown = null): Promise<ApplyRefusal | null> {
    const label = formatAppObject(object)
    const paths = await this.#apiPathsOf(object)
    if ('reason' in paths) return { ...paths, reason: `${label}: ${paths.reason}` }

    const isNew = (await this.readMetadata(object)) === null
    // Check for resourceVersion here, because the API server rejects it in a real create but not in a dry run.
    const metadata: object = Object(Reflect.get(object.value, 'metadata'))
    const hasResourceVersion = (Reflect.get(metadata, 'resourceVersion') ?? '') !== ''
    if (isNew && hasResourceVersion) {
      return { reason: `${label}: resourceVersion should not be set on objects to be created` }
    }

    try {
      if (isNew) {
        await this.#api.request('POST', `${paths.list}?dryRun=All`, object.value)
      } else {
        await this.#api.request(
          'PATCH',
          `${paths.object}?dryRun=All`,
          Object(buildMergePatch(previous, object.value)),
        )
      }
      return null
    } catch (error) {
      if (!(error instanceof KubernetesApiError) || error.status === null) throw error
      // A conflict on create is not an error, because it means that k3s or k0s has just created the object.
      return error.status === 409 && isNew ? null : { reason: `${label}: ${error.message}` }
    }
  }

  /** Returns the kind and name of an object with this label that no other object owns, or null. */
  async findUnownedWithLabel(label: string): Promise<string | null> {
    const groups = (await readObject(this.#api, '/apis', groupsSchema))?.groups ?? []
    for (const apiVersion of ['v1', ...groups.map(({ preferredVersion }) => preferredVersion.groupVersion)]) {
      const resources = await this.#resourcesOf(apiVersion).catch((error: unknown) => {
        // An aggregated API, such as the metrics server, may be down. Any other error could hide an object.
        if (apiVersion !== 'v1' && hasStatus(error, 503)) return []
        throw error
      })

      for (const { name, kind, verbs } of resources) {
        if (!verbs?.includes('delete') || !verbs.includes('list') || GENERATED_SERVICE_KINDS.includes(kind)) {
          continue
        }
        const path = `${apiBasePath(apiVersion)}/${name}`
        const items = await listObjects(this.#api, path, storedObjectSchema, { labelSelector: label })
        const unowned = items.find(({ metadata }) => metadata.ownerReferences.length === 0)?.metadata
        if (unowned !== undefined) {
          return formatAppObject({ kind, namespace: unowned.namespace || null, name: unowned.name })
        }
      }
    }
    return null
  }

  async #apiPathsOf({
    apiVersion,
    kind,
    namespace,
    name,
  }: ObjectName): Promise<{ readonly list: string; readonly object: string } | ApplyRefusal> {
    const resource = (await this.#resourcesOf(apiVersion)).find((candidate) => candidate.kind === kind)
    if (resource === undefined) return { reason: `no matches for kind "${kind}" in version "${apiVersion}"` }

    const effectiveNamespace = namespace ?? this.#defaultNamespace
    if (resource.namespaced && effectiveNamespace === null) {
      return { reason: 'it names no namespace, and k0s needs one', omission: 'namespace' }
    }
    if (/^\.{0,2}$/.test(name)) return { reason: 'it has no name', omission: 'name' }

    const scope = resource.namespaced ? `/namespaces/${encodeURIComponent(effectiveNamespace ?? '')}` : ''
    const listPath = `${apiBasePath(apiVersion)}${scope}/${resource.name}`
    return { list: listPath, object: `${listPath}/${encodeURIComponent(name)}` }
  }

  #resourcesOf(apiVersion: string): Promise<readonly Resource[]> {
    if (!/^(v1|[a-z0-9][a-z0-9.-]*\/[a-z0-9]+)$/.test(apiVersion)) return Promise.resolve([])
    const cachedResources =
      this.#resources.get(apiVersion) ??
      readObject(this.#api, apiBasePath(apiVersion), resourcesSchema).then((list) =>
        (list?.resources ?? []).filter(({ name }) => !name.includes('/')),
      )
    this.#resources.set(apiVersion, cachedResources)
    return cachedResources
  }
}

const apiBasePath = (apiVersion: string): string => (apiVersion === 'v1' ? '/api/v1' : `/apis/${apiVersion}`)

/** Builds a JSON merge patch that sets every field of `desired`, and removes those that exist only in `previous`. */
function buildMergePatch(previous: unknown, desired: unknown): unknown {
  if (!isRecord(previous) || !isRecord(desired)) return desired
  const removedFields = Object.keys(previous).map((key) => [key, null])
  const desiredFields = Object.entries(desired).map(([key, value]) => [
    key,
    buildMergePatch(previous[key], value),
  ])
  return Object.fromEntries([...removedFields, ...desiredFields])
}
