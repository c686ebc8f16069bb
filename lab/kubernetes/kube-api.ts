/** The part of the Kubernetes API that muster and the tests use: nodes, pods, secrets, config maps, readiness. */
import type { IncomingMessage } from 'node:http'
import * as z from 'zod'
import { errorText } from '../../src/core/base/error-text.ts'
import { ADMIN, type Caller, isClusterAdmin, isOneOf, NODE } from './access.ts'
import { admit } from './admission.ts'
import { apiServers } from './api-servers.ts'
import { checkDefinition, serveCustom } from './custom-resources.ts'
import { discover, selected } from './discovery.ts'
import type { EtcdGatewayClient } from './etcd-gateway.ts'
import { checkNodeChange, evict, forbidden, podsOf, terminatePod } from './eviction.ts'
import {
  apiVersionOf,
  DEFINITIONS,
  KINDS,
  Kube,
  KubeError,
  merge,
  NODES,
  type Objects,
  PODS,
  type ResourceKind,
} from './objects.ts'
import { failed, type HttpAnswer, json } from './response.ts'
import type { StartStages } from './stages.ts'

export interface ApiState {
  readonly stages: Pick<StartStages, 'injected'>
  readonly etcd: Pick<EtcdGatewayClient, 'get' | 'list'>
  readonly objects: Objects
  readonly port: number
  /** The Kubernetes version. */
  readonly version: string
  readonly isApiUp: boolean
  deleteNode(name: string): Promise<Kube>
}

/** @param caller null for anonymous */
export async function serveKubernetes(
  state: ApiState,
  caller: Caller | null,
  request: IncomingMessage,
  path: string,
  body: string,
): Promise<HttpAnswer> {
  if (!state.isApiUp) return failed(503, 'ServiceUnavailable', 'apiserver not ready')
  if (caller === null || !(isOneOf(caller, [ADMIN, NODE]) || (await isClusterAdmin(state.objects, caller))))
    return failed(401, 'Unauthorized', 'Unauthorized')
  if (['/readyz', '/livez', '/healthz'].includes(path)) return readiness(state, path)
  if (path === '/version') return json({ gitVersion: state.version, platform: `linux/${process.arch}` })
  try {
    return await serveObjects(state, caller, request, path, body)
  } catch (error) {
    if (error instanceof KubeError) return failed(error.status, error.reason, error.message)
    if (error instanceof z.ZodError || error instanceof SyntaxError)
      return failed(400, 'BadRequest', error.message)
    return failed(500, 'InternalError', errorText(error))
  }
}

async function readiness(state: ApiState, path: string): Promise<HttpAnswer> {
  const isFailureInjected = state.stages.injected.api.refuse.includes(path)
  const isEtcdHealthy = await state.etcd.get('/registry/health').then(
    () => true,
    () => false,
  )
  if (isEtcdHealthy && !isFailureInjected) return { status: 200, body: 'ok', type: 'text/plain' }
  const line = `[-]${isFailureInjected ? 'poststarthook/told' : 'etcd'} failed: reason withheld`
  return { status: 500, body: `[+]ping ok\n${line}\n${path.slice(1)} check failed\n`, type: 'text/plain' }
}

async function serveObjects(
  state: ApiState,
  caller: Caller,
  request: IncomingMessage,
  path: string,
  body: string,
): Promise<HttpAnswer> {
  const { objects } = state
  const discovered = await discover(objects, path)
  if (discovered !== null) return json(discovered)
  const eviction = /^\/api\/v1\/namespaces\/([^/]+)\/pods\/([^/]+)\/eviction$/.exec(path)
  if (eviction !== null && request.method === 'POST')
    return json(await evict(objects, caller, eviction[1] ?? '', eviction[2] ?? '', body), 201)
  if (path === '/api/v1/namespaces/default/endpoints/kubernetes') {
    const addresses = (await apiServers(state.etcd)).map((address) => ({ ip: address.replace(/:\d+$/, '') }))
    const ports = [{ name: 'https', port: state.port, protocol: 'TCP' }]
    return json({ kind: 'Endpoints', metadata: { name: 'kubernetes' }, subsets: [{ addresses, ports }] })
  }
  const found = route(path)
  const custom = found === null ? await serveCustom(objects, request, path, body) : null
  if (custom !== null) return custom
  if (found === null) throw new KubeError(404, 'NotFound', 'the server could not find the requested resource')
  const { kind, namespace, name } = found
  const given = (): Kube => {
    const object = Kube.parse(JSON.parse(body))
    if (kind === DEFINITIONS) checkDefinition(object)
    return object
  }
  const { searchParams } = new URL(request.url ?? '/', 'https://server')
  if (searchParams.has('dryRun')) {
    const old = name === null ? {} : await objects.get(kind, namespace, name)
    return json(await admit(objects, kind, namespace, merge(old, JSON.parse(body))))
  }
  switch (request.method) {
    case 'GET':
      if (name !== null) return json(await objects.get(kind, namespace, name))
      if (kind === PODS)
        return list(kind.kind, selected(await listPods(state, caller, request, namespace), searchParams))
      return list(kind.kind, selected(await objects.list(kind, namespace), searchParams))
    case 'POST':
      if (name !== null) break
      return json(await objects.create(kind, namespace, typed(kind, given())), 201)
    case 'PUT':
      if (name === null) break
      return json(await objects.replace(kind, namespace, typed(kind, given())))
    case 'PATCH':
      if (name === null) break
      return json(await patch(state, caller, kind, namespace, name, request, body))
    case 'DELETE':
      if (name === null) break
      return json(await remove(state, request, kind, namespace, name, body))
  }
  throw new KubeError(
    405,
    'MethodNotAllowed',
    'the server does not allow this method on the requested resource',
  )
}

const list = (kind: string, items: readonly unknown[]): HttpAnswer =>
  json({ kind: `${kind}List`, apiVersion: 'v1', metadata: {}, items })

const typed = (kind: ResourceKind, object: Kube): Kube => ({
  kind: kind.kind,
  apiVersion: apiVersionOf(kind),
  ...object,
})

const ROUTE =
  /^(\/api\/v1|\/apis\/[a-z0-9.]+\/v1)(?:\/namespaces\/([^/]+))?\/([a-z]+)(?:\/([^/]+?))?(?:\/status)?$/

function route(path: string): { kind: ResourceKind; namespace: string; name: string | null } | null {
  const parts = ROUTE.exec(path)
  const [, group, namespace = '', plural, name] = parts ?? []
  const kind = KINDS.find((each) => each.plural === plural && each.group === group)
  if (kind === undefined || (kind.isNamespaced && namespace === '' && name !== undefined)) return null
  return {
    kind,
    namespace: decodeURIComponent(namespace),
    name: name === undefined ? null : decodeURIComponent(name),
  }
}

const LISTS = { conditions: 'type', taints: 'key', addresses: 'type' } as const

async function patch(
  state: ApiState,
  caller: Caller,
  kind: ResourceKind,
  namespace: string,
  name: string,
  request: IncomingMessage,
  body: string,
): Promise<Kube> {
  const type = request.headers['content-type']?.split(';')[0]
  const isStrategic = type === 'application/strategic-merge-patch+json'
  if (!isStrategic && type !== 'application/merge-patch+json')
    throw new KubeError(
      415,
      'UnsupportedMediaType',
      `the body of the request was in an unknown format: ${type}`,
    )
  const change: unknown = JSON.parse(body)
  return state.objects.change(kind, namespace, name, (old) => {
    const made = Kube.parse(merge(old, change, isStrategic ? LISTS : {}))
    if (made.metadata.resourceVersion !== old.metadata.resourceVersion)
      throw new KubeError(409, 'Conflict', `the object has been modified: ${kind.plural} "${name}"`)
    if (kind === NODES) checkNodeChange(caller, name, old, made)
    if (kind === DEFINITIONS) checkDefinition(made)
    return made
  })
}

/** A kubelet may list only its own Node's pods, and must select them. */
async function listPods(
  { objects }: ApiState,
  caller: Caller,
  request: IncomingMessage,
  namespace: string,
): Promise<Kube[]> {
  const { searchParams } = new URL(request.url ?? '/', 'https://server')
  const [, node] = /^spec\.nodeName=(.+)$/.exec(searchParams.get('fieldSelector') ?? '') ?? []
  if (isOneOf(caller, [NODE]) && caller.user !== `system:node:${node}`)
    throw forbidden('', 'can only list/watch pods with spec.nodeName field selector')
  return node === undefined ? objects.list(PODS, namespace) : podsOf(objects, node)
}

async function remove(
  state: ApiState,
  request: IncomingMessage,
  kind: ResourceKind,
  namespace: string,
  name: string,
  body: string,
): Promise<Kube> {
  if (kind === NODES) return state.deleteNode(name)
  const isAtOnce =
    request.url?.endsWith('?gracePeriodSeconds=0') === true ||
    JSON.parse(body || '{}').gracePeriodSeconds === 0
  if (kind !== PODS) return state.objects.requestDeletion(kind, namespace, name)
  const pod = await state.objects.get(kind, namespace, name).catch(() => null)
  if (pod?.metadata.finalizers?.length) return state.objects.markForDeletion(name, kind, namespace)
  if (isAtOnce) return state.objects.delete(kind, namespace, name)
  await terminatePod(state.objects, namespace, name)
  return state.objects.get(kind, namespace, name).catch(() => Kube.parse({ metadata: { name } }))
}
