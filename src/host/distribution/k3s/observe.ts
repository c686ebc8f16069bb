/** Polls the local k3s for the state of its etcd, API server and Nodes. */
import { get } from 'node:http'
import { join } from 'node:path'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import type { EtcdClient } from '../etcd/client.ts'
import { ETCD_UNOBSERVED, type EtcdObservation } from '../etcd/observe.ts'
import { type ClientCredentials, type KubernetesApi, KubernetesApiError } from '../kubernetes/api.ts'
import { nullOnApiError, observeEtcd, readCredentials } from '../kubernetes/observe-etcd.ts'
import { type ClusterObservation, NOTHING_OBSERVED } from '../reconciler/observation.ts'
import { DATASTORE_REQUEST_TIMEOUT_MS } from '../timing.ts'
import type { K3sPaths } from './paths.ts'
import { fetchCaCertificates } from './supervisor-api.ts'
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
const ETCD_READY_URL = 'http://127.0.0.1:2381/readyz'

/** Returns the role of a local etcd member that does not serve clients yet, or null if a linearizable read fails. */
async function startupMemberState(): Promise<'voter' | 'learner' | null> {
  const [voterStatus, readStatus] = await Promise.all(
    ['non_learner', 'linearizable_read'].map(etcdCheckStatus),
  )
  if (readStatus !== 200) return null
  if (voterStatus === 200) return 'voter'
  return voterStatus === 503 ? 'learner' : null
}

const etcdCheckStatus = (check: string): Promise<number | null> =>
  new Promise((resolve) => {
    get(
      `${ETCD_READY_URL}/${check}`,
      { signal: AbortSignal.timeout(DATASTORE_REQUEST_TIMEOUT_MS) },
      (response) => {
        response.resume()
        resolve(response.statusCode ?? null)
      },
    ).on('error', () => resolve(null))
  })

/** Reads the administrator's credentials on a server, or the kubelet's on an agent. Null until k3s has created them. */
export function apiCredentials(
  paths: K3sPaths,
  role: KubernetesSpec['role'],
): Promise<ClientCredentials | null> {
  const tlsDirectory = join(paths.server, 'tls')
  return role === 'server'
    ? readCredentials(
        join(tlsDirectory, 'server-ca.crt'),
        join(tlsDirectory, 'client-admin.crt'),
        join(tlsDirectory, 'client-admin.key'),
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
  spec: KubernetesSpec,
  { anonymous, api, etcd }: K3sClientset,
  password: string | null,
  isStarting: boolean,
): Promise<ClusterObservation> {
  const [clusterId, datastore] = await Promise.all([
    nullOnApiError(fetchCaCertificates(anonymous).then(caHash)),
    spec.settings.external
      ? null
      : observeEtcd(spec, etcd, nodeOfMember, isStarting ? startupMemberState : undefined),
  ])

  // Do not query the API server until the local etcd serves clients. The request would hang, and muster cannot promote
  // the local etcd member from learner to voter until this poll returns.
  if (datastore?.isStarting === true) return { ...NOTHING_OBSERVED, ...datastore, clusterId }
  // Report a hung k3s at once. Each further request would wait for its timeout, and delay the failover by as much.
  if (clusterId === null && datastore?.memberState === 'unknown' && !isStarting) return NOTHING_OBSERVED

  const isReady = (await api?.isHealthy('/readyz')) ?? false
  // Until a starting API server passes /readyz, do not ask it for its version or Nodes. It would reject the requests,
  // and each request would cost a new connection.
  const queryApi = isStarting && !isReady ? null : api
  const [isSupervisorUp, version, nodes] = await Promise.all([
    // Without a password, the supervisor cannot be asked and counts as up. Without a client, it counts as down.
    password === null || queryApi === null ? password === null : isSupervisorReady(queryApi, password),
    queryApi === null ? null : nullOnApiError(queryApi.version()),
    queryApi === null ? null : nullOnApiError(queryApi.nodes()),
  ])

  const externalDatastore: EtcdObservation = {
    ...ETCD_UNOBSERVED,
    memberState: isReady ? 'voter' : 'unknown',
    hasQuorum: isReady,
  }
  return {
    ...(datastore ?? externalDatastore),
    clusterId,
    version,
    apiReady: isReady && isSupervisorUp,
    nodes: nodes ?? [],
    self: nodes?.find(({ name }) => name === spec.self.name) ?? null,
  }
}

/** Whether k3s' supervisor is ready for nodes to join. Old releases lack this endpoint, so HTTP 404 counts as ready. */
async function isSupervisorReady(api: KubernetesApi, password: string): Promise<boolean> {
  try {
    await api.request('GET', '/v1-k3s/readyz', null, { user: 'node', password })
    return true
  } catch (error) {
    if (error instanceof KubernetesApiError) return error.status === 404
    throw error
  }
}

export async function observeAgent(
  spec: KubernetesSpec,
  api: KubernetesApi | null,
): Promise<ClusterObservation> {
  const self = api === null ? null : await nullOnApiError(api.node(spec.self.name))
  return { ...NOTHING_OBSERVED, self, version: self?.version ?? null, apiReady: self !== null }
}
