/** Fakes the part of Kubernetes that restarts use. A workload's pods read their configuration when its template changes. */
import { gzipSync } from 'node:zlib'
import { stringify } from 'yaml'
import type { AppState } from '../../../src/features/apps/app-report.ts'
import { type PlanView, reconcileRestarts } from '../../../src/features/apps/restarts/reconcile.ts'
import { type Clock, SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { isRecord } from '../../../src/host/base/files/json.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'
import type { ApiRequester } from '../../../src/host/distribution/kubernetes/objects.ts'

export interface FakeObject {
  readonly kind: string
  readonly metadata: { name: string; namespace?: string; resourceVersion?: string; [field: string]: unknown }
  readonly spec?: { readonly template?: object; readonly [field: string]: unknown }
  readonly [field: string]: unknown
}

export const configMap = (data: object, name = 'price'): FakeObject => ({
  apiVersion: 'v1',
  kind: 'ConfigMap',
  metadata: { name },
  data,
})

export const workload = (
  container: object = { envFrom: [{ configMapRef: { name: 'price' } }] },
  { kind = 'Deployment', name = 'web', podSpec = {}, annotations = {}, spec = {} } = {},
): FakeObject => ({
  apiVersion: 'apps/v1',
  kind,
  metadata: { name, annotations },
  spec: { ...spec, template: { spec: { containers: [container], ...podSpec } } },
})

function merge(base: unknown, patch: unknown): unknown {
  if (!isRecord(base) || !isRecord(patch)) return patch
  const merged = Object.entries(patch).map(([key, value]) => [key, merge(base[key], value)])
  return { ...base, ...Object.fromEntries(merged) }
}

const refusal = (status: number) => new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'refused', status)

export class FakeCluster implements ApiRequester {
  /** The objects by "PLURAL/NAMESPACE/NAME". */
  readonly objects = new Map<string, FakeObject>()
  /** For each replacement of a workload's pods, its name and the data of the ConfigMap `price` at that time. */
  readonly rollouts: { name: string; data: unknown }[] = []
  readonly #manifests = new Map<string, string>()
  #apps: AppState[] = []
  #index = 0
  #revision = 0
  #nowMs = 0
  readonly #clock: Clock = { ...SYSTEM_CLOCK, now: () => ++this.#nowMs }

  /** Puts a version into the plan, and its objects into Kubernetes. */
  apply(name: string, objects: readonly FakeObject[], state: AppState['state'] = 'applied'): string {
    const text = objects.map((object) => stringify(object, { aliasDuplicateObjects: false })).join('---\n')
    const sha256 = sha256Hex(text)
    this.#manifests.set(sha256, text)
    this.#apps = [...this.#apps.filter((app) => app.name !== name), { name, sha256, state, reason: null }]
    this.#index += 1

    for (const object of objects) this.put(object)
    return sha256
  }

  /** Deploys a revision of the release `till`, as Helm does. */
  release(
    objects: readonly FakeObject[],
    status = 'deployed',
    hookRuns: { object: FakeObject; phase: string }[] = [],
  ): void {
    const hooks = hookRuns.map(({ object, phase }) => ({ manifest: stringify(object), last_run: { phase } }))
    const manifest = objects.map((object) => stringify(object)).join('---\n')
    const release = btoa(gzipSync(JSON.stringify({ manifest, hooks })).toString('base64'))
    const metadata = { name: 'release', labels: { version: '1', status } }
    for (const object of [{ kind: 'Secret', metadata, data: { release } }, ...objects]) this.put(object)
  }

  put(object: FakeObject): FakeObject {
    const { name, namespace = 'default' } = object.metadata
    const key = `${object.kind.toLowerCase()}s/${namespace}/${name}`
    const old = this.objects.get(key)
    const metadata = { ...object.metadata, namespace, resourceVersion: `${++this.#revision}` }
    const stored = merge(object.spec ? old : {}, { ...object, metadata }) as FakeObject
    this.objects.set(key, stored)

    if (old !== undefined && JSON.stringify(old.spec?.template) !== JSON.stringify(stored.spec?.template)) {
      this.rollouts.push({ name, data: this.objects.get('configmaps/default/price')?.data })
    }
    return stored
  }

  view(): PlanView {
    const readManifest = async (sha256: string) => Buffer.from(this.#manifests.get(sha256) ?? '')
    return { era: 'era', index: this.#index, apps: this.#apps, readManifest }
  }

  /** Runs a pass, and returns the names of the workloads that it has restarted. */
  async pass(view = this.view()): Promise<string[]> {
    const count = this.rollouts.length
    await reconcileRestarts(this, this.#clock, view)
    return this.rollouts.slice(count).map(({ name }) => name)
  }

  async request(method: string, path: string, body?: object | null): Promise<string> {
    const [, namespace, plural, name] = /v1(?:\/namespaces\/([^/]+))?\/(\w+)(?:\/([^?]+))?/.exec(path) ?? []
    const given = body as FakeObject
    if (method === 'POST') {
      if (this.objects.has(`secrets/${namespace}/${given.metadata.name}`)) throw refusal(409)
      return JSON.stringify(
        this.put({ ...given, kind: 'Secret', metadata: { ...given.metadata, namespace: 'kube-system' } }),
      )
    }

    if (name === undefined) {
      const prefix = `${plural}/${namespace ?? ''}`
      return JSON.stringify({
        items: [...this.objects].flatMap(([key, item]) => (key.startsWith(prefix) ? item : [])),
      })
    }

    const old = this.objects.get(`${plural}/${namespace}/${name}`)
    if (old === undefined) throw refusal(404)
    if (method === 'GET') return JSON.stringify(old)
    if (given.metadata.resourceVersion !== old.metadata.resourceVersion) throw refusal(409)
    return JSON.stringify(this.put(merge(old, given) as FakeObject))
  }
}
