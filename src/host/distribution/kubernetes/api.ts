/** Implements a client for the Kubernetes API and k3s' supervisor API. kubectl would need a process for each poll. */
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import { Agent, get } from 'node:https'
import { pipe } from 'it-pipe'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { Taint } from '../../../core/kubernetes/tolerations.ts'
import { jsonOrNull } from '../../base/files/json.ts'
import { textLines } from '../../base/files/text-lines.ts'
import { DATASTORE_REQUEST_TIMEOUT_MS } from '../timing.ts'
import { KubernetesApiError, nullOnStatus } from './api-error.ts'
import { type HttpsRequest, type HttpsResponse, sendRequest } from './https-request.ts'
import { listObjects, parseResponse, readObject } from './objects.ts'
import { evictPod, listPods, type PodReference } from './pods.ts'
import { findCondition, nodeSchema, type Pod } from './schemas.ts'

export { KubernetesApiError }

export interface ClientCredentials {
  readonly ca: string
  readonly cert: string
  readonly key: string
}

export interface KubernetesNode {
  readonly name: string
  readonly ready: boolean
  readonly isServer: boolean
  readonly version: string | null
  /** The CPU architecture, such as amd64. Absent until the kubelet has reported it. */
  readonly architecture?: string
  readonly resourceVersion: string | null
  readonly isCordoned: boolean
  /** Whether the Node has been deleted, and only waits for its finalizers. */
  readonly isTerminating: boolean
  readonly finalizers: readonly string[]
  readonly labels: Readonly<Record<string, string>>
  readonly annotations: Readonly<Record<string, string>>
  readonly addresses: readonly { readonly type: string; readonly address: string }[]
  readonly taints: readonly Taint[]
}

/** A client for one API server. Failed requests throw a KubernetesApiError. */
export interface KubernetesApi {
  request(method: string, path: string, body?: object | null, user?: HttpsRequest['user']): Promise<string>
  isHealthy(path: string, user?: HttpsRequest['user']): Promise<boolean>
  version(): Promise<string>
  nodes(): Promise<KubernetesNode[]>
  node(name: string): Promise<KubernetesNode | null>
  /** Applies a JSON merge patch to a Node. Lists such as `spec.taints` are replaced as a whole. */
  patchNode(name: string, patch: object): Promise<void>
  /** Lists the pods on one Node. With a kubelet's credentials, only the kubelet's own Node is allowed. */
  pods(node: string): Promise<Pod[]>
  /** Evicts a pod. Returns the reason for a refusal, such as a disruption budget, or null if it is evicted or gone. */
  evict(pod: PodReference): Promise<string | null>
  deleteNode(name: string): Promise<boolean>
  delete(path: string): Promise<boolean>
  /**
   * Watches the collection at `path`, starting after `resourceVersion`. It never throws: it ends on an error, an idle
   * timeout or a close by the server. The caller then lists the collection again, which reports any lasting error.
   */
  watch(
    path: string,
    resourceVersion: string,
    signal?: AbortSignal,
    idleMs?: number,
  ): AsyncGenerator<WatchEvent, void>
  close(): void
}

/** An unused connection is closed after this time. At 90 s the API server would close it, and could hit a request. */
const IDLE_CONNECTION_TIMEOUT_MS = 75_000

/** Creates an API client. Without `credentials`, the server's certificate is not verified, so send no secrets. */
export function connectKubernetes(url: string, credentials: ClientCredentials | null): KubernetesApi {
  const agent = new Agent({
    keepAlive: true,
    maxFreeSockets: 8,
    timeout: IDLE_CONNECTION_TIMEOUT_MS,
    minVersion: 'TLSv1.2',
    ...(credentials ?? { rejectUnauthorized: false }),
  })

  const request: KubernetesApi['request'] = async (method, path, body = null, user = undefined) => {
    const response = await sendApiRequest({ agent, method, url: `${url}${path}`, body, user })
    if (response.status >= 200 && response.status < 300) return response.text
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', refusalMessage(response), response.status)
  }

  const deleteIfExists = async (path: string): Promise<boolean> =>
    (await nullOnStatus(404, request('DELETE', path))) !== null

  return {
    request,
    async isHealthy(path, user) {
      try {
        const { status } = await sendApiRequest({
          agent,
          method: 'GET',
          url: `${url}${path}`,
          body: null,
          user,
        })
        return status === 200
      } catch (error) {
        if (error instanceof KubernetesApiError) return false
        throw error
      }
    },
    version: async () => parseResponse(versionSchema, await request('GET', '/version')).gitVersion,
    nodes: () => listObjects({ request }, '/api/v1/nodes', nodeSummarySchema, { isRequired: true }),
    node: (name) => readObject({ request }, nodePath(name), nodeSummarySchema),
    async patchNode(name, patch) {
      await request('PATCH', nodePath(name), patch)
    },
    pods: (node) => listPods({ request }, { fieldSelector: `spec.nodeName=${node}`, isRequired: true }),
    evict: (pod) => evictPod({ request }, pod),
    deleteNode: (name) => deleteIfExists(nodePath(name)),
    delete: deleteIfExists,
    watch: (path, resourceVersion, signal, idleMs = WATCH_IDLE_TIMEOUT_MS) =>
      watch(
        agent,
        `${url}${path}?${new URLSearchParams({ watch: 'true', resourceVersion })}`,
        signal,
        idleMs,
      ),
    close: () => agent.destroy(),
  }
}

export async function isHttpsReachable(url: string): Promise<boolean> {
  const agent = new Agent({ rejectUnauthorized: false })
  try {
    await sendApiRequest({ agent, method: 'GET', url, body: null, user: undefined })
    return true
  } catch (error) {
    if (error instanceof KubernetesApiError) return false
    throw error
  } finally {
    agent.destroy()
  }
}

export const secretPath = (namespace: string, name = ''): string =>
  `/api/v1/namespaces/${namespace}/secrets${name === '' ? '' : `/${encodeURIComponent(name)}`}`

export const nodePath = (name: string): string => `/api/v1/nodes/${encodeURIComponent(name)}`

/** The size limit for a response. For comparison, 1,000 Nodes with their image lists take 20 MB. */
const RESPONSE_MAX_BYTES = 32 * 1024 * 1024

async function sendApiRequest(
  request: Pick<HttpsRequest, 'agent' | 'method' | 'url' | 'body' | 'user'>,
): Promise<HttpsResponse> {
  const headers = {
    accept: 'application/json',
    ...(request.body === null
      ? {}
      : {
          'content-type': request.method === 'PATCH' ? 'application/merge-patch+json' : 'application/json',
        }),
  }

  try {
    return await sendRequest({
      ...request,
      headers,
      timeoutMs: DATASTORE_REQUEST_TIMEOUT_MS,
      bytesMax: RESPONSE_MAX_BYTES,
    })
  } catch (cause) {
    const message = errorText(cause)
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_UNREACHABLE', message, null, { cause })
  }
}

/** The idle timeout for a watch. Without a timeout, a watch on a half-open connection would wait forever. */
const WATCH_IDLE_TIMEOUT_MS = 30_000

/** Parses a watch event. An ERROR event, such as for an expired resourceVersion, fails to parse and ends the watch. */
const watchEventSchema = z.object({ type: z.enum(['ADDED', 'MODIFIED', 'DELETED']), object: z.unknown() })
type WatchEvent = z.infer<typeof watchEventSchema>

async function* watch(
  agent: Agent,
  url: string,
  signal: AbortSignal | undefined,
  idleMs: number,
): AsyncGenerator<WatchEvent, void> {
  const outgoing = get(url, {
    agent,
    signal,
    timeout: DATASTORE_REQUEST_TIMEOUT_MS,
    headers: { accept: 'application/json' },
  })
  outgoing.on('timeout', () => outgoing.destroy()).on('error', () => undefined)

  try {
    const [incoming] = (await once(outgoing, 'response')) as [IncomingMessage]
    if (incoming.statusCode !== 200) return
    outgoing.setTimeout(idleMs)
    for await (const line of pipe(incoming, limitResponseSize, textLines)) {
      yield parseResponse(watchEventSchema, line)
    }
  } catch {
    // Ignore a failed watch. The caller then lists the objects again, and that request reports any lasting error.
  } finally {
    outgoing.destroy()
  }
}

async function* limitResponseSize(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void> {
  let size = 0
  for await (const chunk of chunks) {
    size += chunk.length
    if (size > RESPONSE_MAX_BYTES) throw new Error('the response is too large')
    yield chunk
  }
}

function refusalMessage({ status, text }: HttpsResponse): string {
  return refusalSchema.safeParse(jsonOrNull(text)).data?.message.slice(0, 300) ?? `HTTP status ${status}`
}

const refusalSchema = z.object({ message: z.string() })
const versionSchema = z.object({ gitVersion: z.string().max(64) })

const nodeSummarySchema = nodeSchema.transform(
  ({ metadata, spec, status }): KubernetesNode => ({
    name: metadata.name,
    ready: findCondition(status.conditions, 'Ready', 'True') !== undefined,
    isServer: ['control-plane', 'master'].some(
      (role) => `node-role.kubernetes.io/${role}` in metadata.labels,
    ),
    version: status.nodeInfo?.kubeletVersion ?? null,
    ...(status.nodeInfo?.architecture && { architecture: status.nodeInfo.architecture }),
    resourceVersion: metadata.resourceVersion || null,
    isCordoned: spec.unschedulable,
    isTerminating: metadata.deletionTimestamp != null,
    finalizers: metadata.finalizers,
    labels: metadata.labels,
    annotations: metadata.annotations,
    addresses: status.addresses,
    taints: spec.taints,
  }),
)

/** Returns metadata that makes a patch fail with status 409 if the Node has changed since it was read. */
export const versionPrecondition = ({ resourceVersion }: KubernetesNode): object =>
  resourceVersion === null ? {} : { resourceVersion }
