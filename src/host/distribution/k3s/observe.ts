/** Polls the local k3s for the state of its etcd, API server and Nodes. */
import { get } from 'node:http'
import { join } from 'node:path'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import type { EtcdClient } from '../etcd/client.ts'
import { ETCD_UNOBSERVED, type EtcdObservation } from '../etcd/observe.ts'
import { type ClientCredentials, type KubernetesApi, KubernetesApiError } from '../kubernetes/api.ts'
import { nullOnApiError, observeEtcd, readCredentials } from '../kubernetes/observe-etcd.ts'
import { type ClusterObservation, NOTHING_OBSERVED } from '../reconciler/observation.ts'
import { REQUEST_MS } from '../timing.ts'
import type { K3sPaths } from './paths.ts'
import { cacerts } from './supervisor-api.ts'
import { caHash } from './tokens.ts'

/** Returns the node name of an etcd member, by removing the eight random characters that k3s appends. */
const nodeOfMember = (name: string): string => name.replace(/-[0-9a-f]{8}$/, '')

export async function etcdCredentials({
  server,
}: Pick<K3sPaths, 'server'>): Promise<ClientCredentials | null> {
  const directory = join(server, 'tls/etcd')
  return readCredentials(
    join(directory, 'server-ca.crt'),
    join(directory, 'client.crt'),
    join(directory, 'client.key'),
  )
}

/** etcd's readiness endpoint (3.6 and later), which responds even before etcd serves clients. */
const HEALTH = 'http://127.0.0.1:2381/readyz'

/** Returns the role of a local etcd member that does not serve clients yet, or null if a linearizable read fails. */
async function startupMemberState(): Promise<'voter' | 'learner' | null> {
  const [votes, reads] = await Promise.all(['non_learner', 'linearizable_read'].map(statusOf))
  if (reads !== 200) return null
  return votes === 200 ? 'voter' : votes === 503 ? 'learner' : null
}

const statusOf = (check: string): Promise<number | null> =>
  new Promise((resolve) => {
    get(`${HEALTH}/${check}`, { signal: AbortSignal.timeout(REQUEST_MS) }, (answer) => {
      answer.resume()
      resolve(answer.statusCode ?? null)
    }).on('error', () => resolve(null))
  })

/** Reads the administrator's credentials on a server, or the kubelet's on an agent. Null until k3s has created them. */
export function apiCredentials(
  paths: K3sPaths,
  role: KubernetesOrder['role'],
): Promise<ClientCredentials | null> {
  const tls = join(paths.server, 'tls')
  return role === 'server'
    ? readCredentials(
        join(tls, 'server-ca.crt'),
        join(tls, 'client-admin.crt'),
        join(tls, 'client-admin.key'),
      )
    : readCredentials(
        join(paths.agent, 'server-ca.crt'),
        join(paths.agent, 'client-kubelet.crt'),
        join(paths.agent, 'client-kubelet.key'),
      )
}

export interface K3sClientset {
  /** An unauthenticated client for the local k3s supervisor. It does not verify the server certificate. */
  readonly anonymous: KubernetesApi
  readonly api: KubernetesApi | null
  readonly etcd: EtcdClient | null
}

export async function observeServer(
  order: KubernetesOrder,
  { anonymous, api, etcd }: K3sClientset,
  password: string | null,
  isStarting: boolean,
): Promise<ClusterObservation> {
  const [clusterId, datastore] = await Promise.all([
    nullOnApiError(cacerts(anonymous).then(caHash)),
    order.settings.external
      ? null
      : observeEtcd(order, etcd, nodeOfMember, isStarting ? startupMemberState : undefined),
  ])
  // Do not query the API server until the local etcd serves clients. The request would hang, and muster cannot promote
  // the local etcd member from learner to voter until this poll returns.
  if (datastore?.isEarly === true) return { ...NOTHING_OBSERVED, ...datastore, clusterId }
  const isReady = (await api?.isHealthy('/readyz')) ?? false
  // Until a starting API server passes /readyz, do not ask it for its version or Nodes. It would reject the requests,
  // and each request would cost a new connection.
  const asked = isStarting && !isReady ? null : api
  const [isSupervising, version, nodes] = await Promise.all([
    password === null || asked === null ? password === null : isSupervised(asked, password),
    asked === null ? null : nullOnApiError(asked.version()),
    asked === null ? null : nullOnApiError(asked.nodes()),
  ])
  const elsewhere: EtcdObservation = {
    ...ETCD_UNOBSERVED,
    memberState: isReady ? 'voter' : 'unknown',
    hasQuorum: isReady,
  }
  return {
    ...(datastore ?? elsewhere),
    clusterId,
    version,
    apiReady: isReady && isSupervising,
    nodes: nodes ?? [],
    self: nodes?.find(({ name }) => name === order.self.name) ?? null,
  }
}

/** Whether k3s' supervisor is ready for nodes to join. Old releases lack this endpoint, so HTTP 404 counts as ready. */
async function isSupervised(api: KubernetesApi, password: string): Promise<boolean> {
  try {
    await api.request('GET', '/v1-k3s/readyz', null, { user: 'node', password })
    return true
  } catch (error) {
    if (error instanceof KubernetesApiError) return error.status === 404
    throw error
  }
}

export async function observeAgent(
  order: KubernetesOrder,
  api: KubernetesApi | null,
): Promise<ClusterObservation> {
  const self = api === null ? null : await nullOnApiError(api.node(order.self.name))
  return { ...NOTHING_OBSERVED, self, version: self?.version ?? null, apiReady: self !== null }
}
