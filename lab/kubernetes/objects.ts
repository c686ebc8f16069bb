/** Kubernetes objects in etcd: one key each, with the revision of its last change as resourceVersion. */
import { randomUUID } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { EtcdGatewayClient } from './etcd-gateway.ts'

export const Kube = z.looseObject({
  metadata: z.looseObject({
    name: z.string(),
    namespace: z.string().optional(),
    uid: z.string().optional(),
    resourceVersion: z.string().optional(),
    creationTimestamp: z.string().optional(),
    deletionTimestamp: z.string().optional(),
    /** A terminating pod with a grace period remains until its kubelet deletes it. */
    deletionGracePeriodSeconds: z.number().optional(),
    /** A deleted object remains until its last finalizer is removed. */
    finalizers: z.array(z.string()).optional(),
    labels: z.record(z.string(), z.string()).optional(),
    annotations: z.record(z.string(), z.string()).optional(),
  }),
})
export type Kube = z.infer<typeof Kube>

export const NodeStatus = z.looseObject({
  conditions: z
    .array(z.looseObject({ type: z.string(), status: z.string(), reason: z.string(), message: z.string() }))
    .default([]),
})

/** An API error with a reason such as `AlreadyExists`, `NotFound` or `Conflict`. */
export class KubeError extends Error {
  readonly status: number
  readonly reason: string

  constructor(status: number, reason: string, message: string) {
    super(message)
    this.status = status
    this.reason = reason
  }
}

const KEPT = ['uid', 'creationTimestamp', 'deletionTimestamp'] as const

export interface ResourceKind {
  /** The API path prefix, such as `/api/v1` or `/apis/apps/v1`. */
  readonly group: string
  readonly plural: string
  /** The etcd key prefix below /registry/. */
  readonly keyPrefix: string
  readonly isNamespaced: boolean
  readonly kind: string
}

const CORE = '/api/v1'
export const NODES: ResourceKind = {
  group: CORE,
  plural: 'nodes',
  keyPrefix: 'minions',
  isNamespaced: false,
  kind: 'Node',
}
const namespaced = (kind: string, plural: string, group = CORE): ResourceKind => ({
  group,
  plural,
  keyPrefix: plural,
  isNamespaced: true,
  kind,
})
export const SECRETS = namespaced('Secret', 'secrets')
export const PODS = namespaced('Pod', 'pods')
export const CONFIG_MAPS = namespaced('ConfigMap', 'configmaps')
export const BUDGETS = namespaced('PodDisruptionBudget', 'poddisruptionbudgets', '/apis/policy/v1')
export const DEFINITIONS: ResourceKind = {
  group: '/apis/apiextensions.k8s.io/v1',
  plural: 'customresourcedefinitions',
  keyPrefix: 'apiextensions.k8s.io/customresourcedefinitions',
  isNamespaced: false,
  kind: 'CustomResourceDefinition',
}
const clusterWide = (kind: string, plural: string, group = CORE): ResourceKind => ({
  ...namespaced(kind, plural, group),
  isNamespaced: false,
})
export const NAMESPACES = clusterWide('Namespace', 'namespaces')
export const EVENTS = namespaced('Event', 'events')
export const ADDONS = namespaced('Addon', 'addons', '/apis/k3s.cattle.io/v1')
const APPS = '/apis/apps/v1'
const RBAC = '/apis/rbac.authorization.k8s.io/v1'
export const CLUSTER_ROLE_BINDINGS = clusterWide('ClusterRoleBinding', 'clusterrolebindings', RBAC)
export const CLAIMS = namespaced('PersistentVolumeClaim', 'persistentvolumeclaims')
export const VOLUMES = clusterWide('PersistentVolume', 'persistentvolumes')
export const DEPLOYMENTS = namespaced('Deployment', 'deployments', APPS)
export const KINDS: readonly ResourceKind[] = [
  DEFINITIONS,
  NODES,
  SECRETS,
  PODS,
  BUDGETS,
  CONFIG_MAPS,
  namespaced('ServiceAccount', 'serviceaccounts'),
  NAMESPACES,
  EVENTS,
  ADDONS,
  CLAIMS,
  VOLUMES,
  DEPLOYMENTS,
  // No controller of the fakes acts on the kinds below. They are only stored.
  namespaced('Service', 'services'),
  namespaced('EndpointSlice', 'endpointslices', '/apis/discovery.k8s.io/v1'),
  namespaced('Lease', 'leases', '/apis/coordination.k8s.io/v1'),
  namespaced('DaemonSet', 'daemonsets', APPS),
  namespaced('StatefulSet', 'statefulsets', APPS),
  namespaced('Job', 'jobs', '/apis/batch/v1'),
  namespaced('CronJob', 'cronjobs', '/apis/batch/v1'),
  namespaced('Ingress', 'ingresses', '/apis/networking.k8s.io/v1'),
  namespaced('Role', 'roles', RBAC),
  namespaced('RoleBinding', 'rolebindings', RBAC),
  clusterWide('ClusterRole', 'clusterroles', RBAC),
  CLUSTER_ROLE_BINDINGS,
  namespaced('HelmChart', 'helmcharts', '/apis/helm.cattle.io/v1'),
  namespaced('HelmChartConfig', 'helmchartconfigs', '/apis/helm.cattle.io/v1'),
]

export interface WatchEvent {
  readonly type: 'ADDED' | 'MODIFIED' | 'DELETED'
  readonly object: Kube
}

const TYPES = { created: 'ADDED', changed: 'MODIFIED', deleted: 'DELETED' } as const

export const apiVersionOf = ({ group }: ResourceKind): string => group.replace(/^\/apis?\//, '')

export type ObjectStore = Pick<EtcdGatewayClient, 'get' | 'listed' | 'putIf' | 'deleteIf' | 'watch'>

export class Objects {
  readonly #etcd: ObjectStore

  constructor(etcd: ObjectStore) {
    this.#etcd = etcd
  }

  async get(kind: ResourceKind, namespace: string, name: string): Promise<Kube> {
    const entry = await this.#etcd.get(keyOf(kind, namespace, name))
    if (entry === null) throw notFound(kind, name)
    return withRevision(entry.value, entry.revision)
  }

  async list(kind: ResourceKind, namespace: string): Promise<Kube[]> {
    return (await this.listed(kind, namespace)).items
  }

  /** Lists the objects, together with the revision from which a watch can continue. */
  async listed(kind: ResourceKind, namespace: string): Promise<{ items: Kube[]; revision: string }> {
    const { entries, revision } = await this.#etcd.listed(keyOf(kind, namespace, ''))
    return { items: entries.map((entry) => withRevision(entry.value, entry.revision)), revision }
  }

  /** Yields the changes after a revision until the signal aborts. Returns `compacted` if etcd no longer has them. */
  async *watch(
    kind: ResourceKind,
    namespace: string,
    after: string,
    signal: AbortSignal,
  ): AsyncGenerator<WatchEvent, 'compacted' | 'ended', undefined> {
    const changes = this.#etcd.watch(keyOf(kind, namespace, ''), after, signal)
    for (;;) {
      const { value, done } = await changes.next()
      if (done === true) return value
      const last = value.kind === 'deleted' ? value.before : value.value
      if (last !== null) yield { type: TYPES[value.kind], object: withRevision(last, value.revision) }
    }
  }

  async create(kind: ResourceKind, namespace: string, object: Kube): Promise<Kube> {
    const { name } = object.metadata
    const made: Kube = {
      ...object,
      metadata: {
        ...object.metadata,
        ...(kind.isNamespaced ? { namespace } : {}),
        uid: randomUUID(),
        creationTimestamp: new Date().toISOString(),
      },
    }
    const revision = await this.#etcd.putIf(keyOf(kind, namespace, name), stored(made), '0')
    if (revision === null)
      throw new KubeError(409, 'AlreadyExists', `${kind.plural} "${name}" already exists`)
    return withRevision(stored(made), revision)
  }

  /** Replaces an object. If `object` has a resourceVersion, a concurrent change causes a conflict error. */
  async replace(kind: ResourceKind, namespace: string, object: Kube): Promise<Kube> {
    return this.change(kind, namespace, object.metadata.name, (old) => {
      const wanted = object.metadata.resourceVersion ?? ''
      if (wanted !== '' && wanted !== old.metadata.resourceVersion) throw conflict(kind, object.metadata.name)
      return object
    })
  }

  /** An object with finalizers is only marked as terminating, until its last finalizer is removed. */
  async markForDeletion(name: string, kind = NODES, namespace = ''): Promise<Kube> {
    const deletionTimestamp = new Date().toISOString()
    return this.change(kind, namespace, name, (old) => ({
      ...old,
      metadata: { deletionTimestamp, ...old.metadata },
    }))
  }

  /** Updates an object with read-modify-write, and retries after a concurrent change. */
  async change(kind: ResourceKind, namespace: string, name: string, to: (old: Kube) => Kube): Promise<Kube> {
    const key = keyOf(kind, namespace, name)
    for (let tries = 0; tries < 20; tries++) {
      const old = await this.get(kind, namespace, name)
      const next = to(old)
      // As on the real API server, a no-op update produces no watch event.
      if (isDeepStrictEqual(next, old)) return old
      // Keep the server-managed fields, even if the client omits them.
      const kept = Object.fromEntries(
        KEPT.flatMap((key) => (key in old.metadata ? [[key, old.metadata[key]]] : [])),
      )
      const metadata = { ...next.metadata, ...kept }
      const isHeld =
        (metadata.finalizers ?? []).length > 0 || metadata.deletionGracePeriodSeconds !== undefined
      if (metadata.deletionTimestamp !== undefined && !isHeld) return this.delete(kind, namespace, name)
      const made = stored({ ...next, metadata })
      const revision = await this.#etcd.putIf(key, made, old.metadata.resourceVersion ?? '0')
      if (revision !== null) return withRevision(made, revision)
    }
    throw conflict(kind, name)
  }

  /** Deletes an object as a client does: one with finalizers only becomes terminating. */
  async requestDeletion(kind: ResourceKind, namespace: string, name: string): Promise<Kube> {
    const { metadata } = await this.get(kind, namespace, name)
    return metadata.finalizers?.length
      ? this.markForDeletion(name, kind, namespace)
      : this.delete(kind, namespace, name)
  }

  async delete(kind: ResourceKind, namespace: string, name: string): Promise<Kube> {
    const old = await this.get(kind, namespace, name)
    await this.#etcd.deleteIf(keyOf(kind, namespace, name), old.metadata.resourceVersion ?? '0')
    if (kind !== NAMESPACES) return old
    for (const inner of KINDS.filter(({ isNamespaced }) => isNamespaced))
      for (const { metadata } of await this.list(inner, name))
        await this.requestDeletion(inner, name, metadata.name)
    return old
  }
}

/** Applies a merge patch, in which null deletes a field. Lists are replaced unless `lists` has their merge key. */
export function merge(
  old: unknown,
  patch: unknown,
  lists: Readonly<Record<string, string>> = {},
  name = '',
): unknown {
  const key = lists[name]
  if (Array.isArray(old) && Array.isArray(patch) && key !== undefined) return mergeLists(old, patch, key)
  if (!isRecord(patch)) return patch
  const result: Record<string, unknown> = isRecord(old) ? { ...old } : {}
  for (const [field, value] of Object.entries(patch)) {
    if (value === null) delete result[field]
    else if (!field.startsWith('$')) result[field] = merge(result[field], value, lists, field)
  }
  return result
}

function mergeLists(old: readonly unknown[], patch: readonly unknown[], key: string): unknown[] {
  const same = (a: unknown, b: unknown): boolean => isRecord(a) && isRecord(b) && a[key] === b[key]
  const removed = patch.filter((item) => isRecord(item) && item.$patch === 'delete')
  const given = patch.filter((item) => !removed.includes(item))
  const kept = old.filter((item) => !removed.some((gone) => same(gone, item)))
  const changed = kept.map((item) => {
    const change = given.find((other) => same(other, item))
    return change === undefined ? item : merge(item, change)
  })
  return [...changed, ...given.filter((item) => !kept.some((other) => same(other, item)))]
}

const isRecord = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

const keyOf = (kind: ResourceKind, namespace: string, name: string): string =>
  kind.isNamespaced && namespace !== ''
    ? `/registry/${kind.keyPrefix}/${namespace}/${name}`
    : `/registry/${kind.keyPrefix}/${name}`

/** Serialises the object without its resourceVersion, which is the revision of the etcd key. */
function stored(object: Kube): string {
  const { resourceVersion, ...metadata } = object.metadata
  return JSON.stringify({ ...object, metadata })
}

function withRevision(value: string, resourceVersion: string): Kube {
  const object = Kube.parse(JSON.parse(value))
  return { ...object, metadata: { ...object.metadata, resourceVersion } }
}

const notFound = (kind: ResourceKind, name: string): KubeError =>
  new KubeError(404, 'NotFound', `${kind.plural} "${name}" not found`)

const conflict = (kind: ResourceKind, name: string): KubeError =>
  new KubeError(
    409,
    'Conflict',
    `Operation cannot be fulfilled on ${kind.plural} "${name}": the object has been modified; please apply your changes to the latest version and try again`,
  )
