/** Manages the Kubernetes and etcd clients for k3s, and recreates them when their credentials change. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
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

const apiUrl = (role: KubernetesSpec['role']): string =>
  role === 'server' ? serverUrl('127.0.0.1') : `https://127.0.0.1:${AGENT_BALANCER_PORT}`

/** Connects to the API server with the kubelet's credentials, whose permissions cover only this Node. */
export async function kubeletApi(
  paths: K3sPaths,
  role: KubernetesSpec['role'],
): Promise<KubernetesApi | null> {
  const credentials = await apiCredentials(paths, 'agent')
  return credentials === null ? null : connectKubernetes(apiUrl(role), credentials)
}

export class K3sClients {
  readonly #paths: K3sPaths
  #cached: { readonly connections: K3sClientset; readonly cacheKey: unknown } | null = null
  /** True from the start of k3s until its API server is ready for the first time. */
  #isStarting = true

  constructor(paths: K3sPaths) {
    this.#paths = paths
  }

  get current(): K3sClientset | null {
    return this.#cached?.connections ?? null
  }

  async observe(spec: KubernetesSpec): Promise<ClusterObservation> {
    const connections = await this.connect(spec)
    if (spec.role === 'agent') return observeAgent(spec, connections.api)

    const observed = await observeServer(spec, connections, await this.#nodePassword(spec), this.#isStarting)
    this.#isStarting &&= !observed.apiReady
    return observed
  }

  /**
   * Returns the password with which agents join. The password in k3s' token file is preferred, because the plan may
   * contain a new secret that k3s does not use yet.
   */
  async #nodePassword({ agentSecret, secret, made: secretEpoch }: KubernetesSpec): Promise<string | null> {
    const tokenFile = await readIfExists(join(this.#paths.server, 'agent-token'))
    const storedPassword = tokenFile === null ? undefined : /::node:(\S+)/.exec(tokenFile)?.[1]
    if (storedPassword !== undefined) return storedPassword

    if (agentSecret !== null) return agentPassword(agentSecret, secretEpoch)
    return secret === null ? null : serverPassword(secret, secretEpoch)
  }

  close(): void {
    this.#isStarting = true
    this.#disconnect()
  }

  #disconnect(): void {
    this.#cached?.connections.anonymous.close()
    this.#cached?.connections.api?.close()
    this.#cached?.connections.etcd?.close()
    this.#cached = null
  }

  async connect(spec: KubernetesSpec): Promise<K3sClientset> {
    const { role, members } = spec
    const [kubernetesCredentials, etcdKeys] = await Promise.all([
      apiCredentials(this.#paths, role),
      role === 'server' && !spec.settings.external ? etcdCredentials(this.#paths) : null,
    ])

    const url = apiUrl(role)
    const cacheKey = [role, kubernetesCredentials, etcdKeys, members.length]
    if (this.#cached !== null && isDeepStrictEqual(this.#cached.cacheKey, cacheKey)) {
      return this.#cached.connections
    }

    this.#disconnect()
    const connections: K3sClientset = {
      anonymous: connectKubernetes(url, null),
      api: kubernetesCredentials === null ? null : connectKubernetes(url, kubernetesCredentials),
      etcd: etcdKeys === null ? null : connectEtcd(etcdKeys),
    }
    this.#cached = { connections, cacheKey }
    return connections
  }
}
