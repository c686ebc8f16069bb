/** Manages the Kubernetes and etcd clients for k3s, and recreates them when their credentials change. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import { connectEtcd } from '../etcd/client.ts'
import { connectKubernetes, type KubernetesApi } from '../kubernetes/api.ts'
import { readIfExists } from '../kubernetes/managed-files.ts'
import { serverUrl } from '../kubernetes/paths.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import { apiCredentials, etcdCredentials, type K3sClientset, observeAgent, observeServer } from './observe.ts'
import type { K3sPaths } from './paths.ts'
import { agentPassword, serverPassword } from './tokens.ts'

/** The port of an agent's local load balancer, which forwards to any available API server. */
const AGENT_BALANCER_PORT = 6444

const apiUrl = (role: KubernetesOrder['role']): string =>
  role === 'server' ? serverUrl('127.0.0.1') : `https://127.0.0.1:${AGENT_BALANCER_PORT}`

/** Connects to the API server with the kubelet's credentials, whose permissions cover only this Node. */
export async function kubeletApi(
  paths: K3sPaths,
  role: KubernetesOrder['role'],
): Promise<KubernetesApi | null> {
  const kubelet = await apiCredentials(paths, 'agent')
  return kubelet === null ? null : connectKubernetes(apiUrl(role), kubelet)
}

export class K3sClients {
  readonly #paths: K3sPaths
  #opened: { readonly connections: K3sClientset; readonly of: unknown } | null = null
  /** True from the start of k3s until its API server is ready for the first time. */
  #isStarting = true

  constructor(paths: K3sPaths) {
    this.#paths = paths
  }

  get current(): K3sClientset | null {
    return this.#opened?.connections ?? null
  }

  async observe(order: KubernetesOrder): Promise<ClusterObservation> {
    const connections = await this.connect(order)
    if (order.role === 'agent') return observeAgent(order, connections.api)
    const seen = await observeServer(order, connections, await this.#nodePassword(order), this.#isStarting)
    this.#isStarting &&= !seen.apiReady
    return seen
  }

  /**
   * Returns the password with which agents join. The password in k3s' token file is preferred, because the plan may
   * contain a new secret that k3s does not use yet.
   */
  async #nodePassword({ agentSecret, secret, made }: KubernetesOrder): Promise<string | null> {
    const tokenFile = await readIfExists(join(this.#paths.server, 'agent-token'))
    const written = tokenFile === null ? undefined : /::node:(\S+)/.exec(tokenFile)?.[1]
    if (written !== undefined) return written
    if (agentSecret !== null) return agentPassword(agentSecret, made)
    return secret === null ? null : serverPassword(secret, made)
  }

  close(): void {
    this.#isStarting = true
    this.#disconnect()
  }

  #disconnect(): void {
    this.#opened?.connections.anonymous.close()
    this.#opened?.connections.api?.close()
    this.#opened?.connections.etcd?.close()
    this.#opened = null
  }

  async connect(order: KubernetesOrder): Promise<K3sClientset> {
    const { role, members } = order
    const [api, etcd] = await Promise.all([
      apiCredentials(this.#paths, role),
      role === 'server' && !order.settings.external ? etcdCredentials(this.#paths) : null,
    ])
    const url = apiUrl(role)
    const of = [role, api, etcd, members.length]
    if (this.#opened !== null && isDeepStrictEqual(this.#opened.of, of)) return this.#opened.connections
    this.#disconnect()
    const connections: K3sClientset = {
      anonymous: connectKubernetes(url, null),
      api: api === null ? null : connectKubernetes(url, api),
      etcd: etcd === null ? null : connectEtcd(etcd),
    }
    this.#opened = { connections, of }
    return connections
  }
}
