/** A client of the Kubernetes API, and of what shares its port. kubectl would be a process for each poll. */
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import { Agent, get } from 'node:https'
import { pipe } from 'it-pipe'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { textLines } from '../../base/files/text-lines.ts'
import { REQUEST_MS } from '../timing.ts'
import { type HttpsRequest, type HttpsResponse, sendRequest } from './https-request.ts'
import { type Pod, podListSchema } from './nodes/pods.ts'

export class KubernetesApiError extends Error {
  override readonly name = 'KubernetesApiError'
  readonly code:
    | 'MUSTER_E_KUBERNETES_UNREACHABLE'
    | 'MUSTER_E_KUBERNETES_REFUSED'
    | 'MUSTER_E_KUBERNETES_MALFORMED'
  /** Null unless refused. */
  readonly status: number | null

  constructor(
    code: KubernetesApiError['code'],
    message: string,
    status: number | null,
    options?: ErrorOptions,
  ) {
    super(message, options)
    this.code = code
    this.status = status
  }
}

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
  readonly resourceVersion: string | null
  readonly isCordoned: boolean
  readonly finalizers: readonly string[]
  readonly labels: Readonly<Record<string, string>>
  readonly annotations: Readonly<Record<string, string>>
  readonly addresses: readonly { readonly type: string; readonly address: string }[]
  readonly taints: readonly {
    readonly key: string
    readonly value?: string | undefined
    readonly effect: string
  }[]
}

/** Methods throw KubernetesApiError. */
export interface KubernetesApi {
  request(method: string, path: string, body?: object | null, user?: HttpsRequest['user']): Promise<string>
  isHealthy(path: string, user?: HttpsRequest['user']): Promise<boolean>
  version(): Promise<string>
  nodes(): Promise<KubernetesNode[]>
  node(name: string): Promise<KubernetesNode | null>
  /** A merge patch, which replaces `spec.taints` as a whole. */
  patchNode(name: string, patch: object): Promise<void>
  /** A kubelet may list only its own pods. */
  pods(node: string): Promise<Pod[]>
  /** @returns why it stays, such as its disruption budget; null where it is leaving or gone */
  evict(pod: Pick<Pod, 'namespace' | 'name' | 'uid'>): Promise<string | null>
  deleteNode(name: string): Promise<boolean>
  delete(path: string): Promise<boolean>
  /**
   * Yields the changes of the list at `path` after its `resourceVersion`. It never throws, but ends if the
   * server refuses, ends the watch or is silent for long. The caller then lists again, which reports a fault.
   */
  watch(path: string, resourceVersion: string, signal: AbortSignal): AsyncGenerator<WatchEvent, void>
  close(): void
}

/** @param credentials null: the server is not verified, so send nothing secret */
export function connectKubernetes(url: string, credentials: ClientCredentials | null): KubernetesApi {
  const agent = new Agent({
    keepAlive: true,
    maxFreeSockets: 2,
    minVersion: 'TLSv1.2',
    ...(credentials ?? { rejectUnauthorized: false }),
  })
  const request: KubernetesApi['request'] = async (method, path, body = null, user = undefined) => {
    const answer = await exchange({ agent, method, url: `${url}${path}`, body, user })
    if (answer.status >= 200 && answer.status < 300) return answer.text
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', refusalOf(answer), answer.status)
  }
  const missingAs = async <T, U>(call: Promise<T>, otherwise: U): Promise<T | U> => {
    try {
      return await call
    } catch (error) {
      if (error instanceof KubernetesApiError && error.status === 404) return otherwise
      throw error
    }
  }
  const remove = (path: string): Promise<boolean> =>
    missingAs(
      request('DELETE', path).then(() => true),
      false,
    )
  return {
    request,
    async isHealthy(path, user) {
      try {
        const { status } = await exchange({ agent, method: 'GET', url: `${url}${path}`, body: null, user })
        return status === 200
      } catch (error) {
        if (error instanceof KubernetesApiError) return false
        throw error
      }
    },
    version: async () => parse(versionSchema, await request('GET', '/version')).gitVersion,
    nodes: async () => parse(nodeListSchema, await request('GET', '/api/v1/nodes')).items,
    node: (name) =>
      missingAs(
        request('GET', nodePath(name)).then((text) => parse(nodeSchema, text)),
        null,
      ),
    async patchNode(name, patch) {
      await request('PATCH', nodePath(name), patch)
    },
    pods: async (node) => {
      const own = encodeURIComponent(`spec.nodeName=${node}`)
      return parse(podListSchema, await request('GET', `/api/v1/pods?fieldSelector=${own}`)).items
    },
    async evict({ namespace, name, uid }) {
      const path = `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(name)}/eviction`
      // Not a newer pod of the same name.
      const deleteOptions = { preconditions: { uid } }
      const metadata = { name, namespace }
      const evictBy = (apiVersion: string): Promise<string> =>
        request('POST', path, { apiVersion, kind: 'Eviction', metadata, deleteOptions })
      try {
        // Kubernetes 1.22 introduced policy/v1.
        await evictBy('policy/v1').catch((error: unknown) => {
          if (error instanceof KubernetesApiError && error.status === 400) return evictBy('policy/v1beta1')
          throw error
        })
        return null
      } catch (error) {
        if (!(error instanceof KubernetesApiError) || error.status === null) throw error
        return error.status === 404 || error.status === 409 ? null : error.message
      }
    },
    deleteNode: (name) => remove(nodePath(name)),
    delete: remove,
    watch: (path, resourceVersion, signal) =>
      watch(agent, `${url}${path}?${new URLSearchParams({ watch: 'true', resourceVersion })}`, signal),
    close: () => agent.destroy(),
  }
}

export async function isHttpsReachable(url: string): Promise<boolean> {
  const agent = new Agent({ rejectUnauthorized: false })
  try {
    await exchange({ agent, method: 'GET', url, body: null, user: undefined })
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

/** The list of a thousand Nodes with their images has 20 MB. */
const ANSWER_MAX_BYTES = 32 * 1024 * 1024

async function exchange(
  asked: Pick<HttpsRequest, 'agent' | 'method' | 'url' | 'body' | 'user'>,
): Promise<HttpsResponse> {
  const headers = {
    accept: 'application/json',
    ...(asked.body === null
      ? {}
      : {
          'content-type': asked.method === 'PATCH' ? 'application/merge-patch+json' : 'application/json',
        }),
  }
  try {
    return await sendRequest({ ...asked, headers, timeoutMs: REQUEST_MS, bytesMax: ANSWER_MAX_BYTES })
  } catch (cause) {
    const message = errorText(cause)
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_UNREACHABLE', message, null, { cause })
  }
}

/** A connection that a cut line has left open looks like a list without changes. */
const WATCH_SILENCE_MS = 30_000

/** An event of the type ERROR, such as for a version that is too old, does not fit, and so ends the watch. */
const watchEventSchema = z.object({ type: z.enum(['ADDED', 'MODIFIED', 'DELETED']), object: z.unknown() })
type WatchEvent = z.infer<typeof watchEventSchema>

async function* watch(agent: Agent, url: string, signal: AbortSignal): AsyncGenerator<WatchEvent, void> {
  const outgoing = get(url, {
    agent,
    signal,
    timeout: WATCH_SILENCE_MS,
    headers: { accept: 'application/json' },
  })
  outgoing.on('timeout', () => outgoing.destroy()).on('error', () => undefined)
  try {
    const [incoming] = (await once(outgoing, 'response')) as [IncomingMessage]
    if (incoming.statusCode !== 200) return
    for await (const line of pipe(incoming, bounded, textLines)) yield parse(watchEventSchema, line)
  } catch {
    // Every fault has the same cure as the regular end.
  } finally {
    outgoing.destroy()
  }
}

async function* bounded(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void> {
  let size = 0
  for await (const chunk of chunks) {
    size += chunk.length
    if (size > ANSWER_MAX_BYTES) throw new Error('the answer is too long')
    yield chunk
  }
}

function parse<T>(schema: z.ZodType<T>, text: string): T {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (error) {
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_MALFORMED', 'the answer is not JSON', null, {
      cause: error,
    })
  }
  const parsed = schema.safeParse(value)
  if (!parsed.success)
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_MALFORMED', z.prettifyError(parsed.error), null)
  return parsed.data
}

function refusalOf({ status, text }: HttpsResponse): string {
  try {
    return refusalSchema.parse(JSON.parse(text)).message.slice(0, 300)
  } catch {
    return `HTTP status ${status}`
  }
}

const refusalSchema = z.object({ message: z.string() })
const versionSchema = z.object({ gitVersion: z.string().max(64) })

const nodeSchema = z
  .object({
    metadata: z.object({
      name: z.string().max(253),
      resourceVersion: z.string().max(64).optional(),
      finalizers: z.array(z.string()).default([]),
      labels: z.record(z.string(), z.string()).default({}),
      annotations: z.record(z.string(), z.string()).default({}),
    }),
    spec: z
      .object({
        taints: z
          .array(z.object({ key: z.string(), value: z.string().optional(), effect: z.string() }))
          .default([]),
        unschedulable: z.boolean().default(false),
      })
      .default({ taints: [], unschedulable: false }),
    status: z
      .object({
        conditions: z.array(z.object({ type: z.string(), status: z.string() })).default([]),
        addresses: z.array(z.object({ type: z.string(), address: z.string() })).default([]),
        nodeInfo: z.object({ kubeletVersion: z.string().max(64) }).optional(),
      })
      .default({ conditions: [], addresses: [] }),
  })
  .transform(({ metadata, spec, status }): KubernetesNode => {
    const holds = (type: string): boolean =>
      status.conditions.some((condition) => condition.type === type && condition.status === 'True')
    return {
      name: metadata.name,
      ready: holds('Ready'),
      isServer: ['control-plane', 'master'].some(
        (role) => `node-role.kubernetes.io/${role}` in metadata.labels,
      ),
      version: status.nodeInfo?.kubeletVersion ?? null,
      resourceVersion: metadata.resourceVersion ?? null,
      isCordoned: spec.unschedulable,
      finalizers: metadata.finalizers,
      labels: metadata.labels,
      annotations: metadata.annotations,
      addresses: status.addresses,
      taints: spec.taints,
    }
  })

const nodeListSchema = z.object({ items: z.array(nodeSchema).max(10_000) })
