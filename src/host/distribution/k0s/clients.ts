/** Manages the Kubernetes and etcd clients for k0s, and recreates them when k0s renews its certificates. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { etcdUrl } from '../etcd/arguments.ts'
import { connectEtcd, type EtcdClient } from '../etcd/client.ts'
import type { EtcdObservation } from '../etcd/observe.ts'
import {
  type ClientCredentials,
  connectKubernetes,
  isHttpsReachable,
  type KubernetesApi,
} from '../kubernetes/api.ts'
import { nullOnApiError, observeEtcd, readCredentials } from '../kubernetes/observe-etcd.ts'
import { ETCD_CLIENT_PORT, ETCD_PEER_PORT, serverUrl } from '../kubernetes/paths.ts'
import { type ClusterObservation, NOTHING_OBSERVED } from '../reconciler/observation.ts'
import { ensureBootstrapSecrets } from './bootstrap-secrets.ts'
import type { ClusterCa } from './cluster-ca.ts'
import { JOIN_PORT, type K0sPaths } from './paths.ts'

interface Connections {
  /** API clients by server address. A server connects only to itself, and an agent to all servers. */
  readonly apis: ReadonlyMap<string, KubernetesApi>
  readonly etcd: EtcdClient | null
}

const LOOPBACK = '127.0.0.1'

export class K0sClients {
  readonly #paths: K0sPaths
  readonly #authority: ClusterCa
  #cached: { readonly connections: Connections; readonly cacheKey: unknown } | null = null

  constructor(paths: K0sPaths, authority: ClusterCa) {
    this.#paths = paths
    this.#authority = authority
  }

  get api(): KubernetesApi | null {
    return this.#cached?.connections.apis.get(LOOPBACK) ?? null
  }

  get etcd(): EtcdClient | null {
    return this.#cached?.connections.etcd ?? null
  }

  /** Reads the administrator's credentials. Returns null until k0s has created them. */
  admin(): Promise<ClientCredentials | null> {
    const { pki } = this.#paths
    return readCredentials(join(pki, 'ca.crt'), join(pki, 'admin.crt'), join(pki, 'admin.key'))
  }

  /**
   * Connects with the kubelet's credentials to the first API server that accepts them. Throws if none does, because
   * null would tell a drain that this machine has no Node.
   */
  async kubelet(spec: KubernetesSpec): Promise<KubernetesApi | null> {
    const apiCredentials = await this.kubeletCredentials(spec)
    const addresses = spec.role === 'server' ? [LOOPBACK] : spec.members.map(({ address }) => address)

    for (const address of apiCredentials === null ? [] : addresses) {
      const api = connectKubernetes(serverUrl(address), apiCredentials)
      try {
        await api.node(spec.self.name)
        return api
      } catch (error) {
        api.close()
        if (address === addresses.at(-1)) throw error
      }
    }
    return null
  }

  async observe(spec: KubernetesSpec): Promise<ClusterObservation> {
    const connections = await this.#connect(spec)
    return spec.role === 'server' ? this.#observeServer(spec, connections) : observeAgent(spec, connections)
  }

  close(): void {
    for (const api of this.#cached?.connections.apis.values() ?? []) api.close()
    this.#cached?.connections.etcd?.close()
    this.#cached = null
  }

  async #observeServer(spec: KubernetesSpec, { etcd }: Connections): Promise<ClusterObservation> {
    const { api } = this
    const [isReady, isJoinable, nodes, datastore] = await Promise.all([
      api?.isHealthy('/readyz') ?? false,
      isHttpsReachable(serverUrl(LOOPBACK, JOIN_PORT)),
      api === null ? null : nullOnApiError(api.nodes()),
      // Member names need no conversion to node names, because muster names k0s' etcd members after their nodes.
      observeEtcd(spec, etcd, (member) => member),
    ])
    if (etcd !== null) await correctPeerUrl(spec, etcd, datastore)

    // Ignore the kubelet version of each Node, because it is incomplete: v1.36.1+k0s for the k0s release v1.36.1+k0s.0.
    const observedNodes = nodes?.map((node) => ({ ...node, version: null })) ?? []
    const apiReady = isReady && isJoinable
    if (apiReady && api !== null) await ensureBootstrapSecrets(spec, api)

    return {
      ...datastore,
      // The cluster ID is the hash of the CA certificate on disk. Report the ID only if etcd or the API server has
      // responded over TLS, which shows that the running k0s uses the certificates on disk.
      clusterId: datastore.memberState !== 'unknown' || nodes !== null ? this.#authority.localDigest() : null,
      version: null,
      apiReady,
      nodes: observedNodes,
      self: observedNodes.find(({ name }) => name === spec.self.name) ?? null,
    }
  }

  kubeletCredentials(spec: KubernetesSpec): Promise<ClientCredentials | null> {
    // The kubelet keeps its current client certificate and private key together in this file.
    const certificatePath = join(this.#paths.kubeletPki, 'kubelet-client-current.pem')
    return readCredentials(
      this.#authority.path(spec) ?? this.#paths.authority,
      certificatePath,
      certificatePath,
    )
  }

  async #connect(spec: KubernetesSpec): Promise<Connections> {
    const { role, members } = spec
    const { pki } = this.#paths
    const isServer = role === 'server'
    const [apiCredentials, etcdCredentials] = await Promise.all([
      isServer ? this.admin() : this.kubeletCredentials(spec),
      isServer
        ? readCredentials(
            join(pki, 'etcd/ca.crt'),
            join(pki, 'apiserver-etcd-client.crt'),
            join(pki, 'apiserver-etcd-client.key'),
          )
        : null,
    ])

    const addresses = isServer ? [LOOPBACK] : members.map(({ address }) => address)
    const cacheKey = [role, apiCredentials, etcdCredentials, addresses]
    if (this.#cached !== null && isDeepStrictEqual(this.#cached.cacheKey, cacheKey)) {
      return this.#cached.connections
    }

    this.close()
    const apis = new Map(
      apiCredentials === null
        ? []
        : addresses.map((address) => [address, connectKubernetes(serverUrl(address), apiCredentials)]),
    )
    // Verify etcd's certificate as `localhost`, because k0s issues it only for loopback.
    const connections = {
      apis,
      etcd: etcdCredentials === null ? null : connectEtcd(etcdCredentials, 'localhost'),
    }

    this.#cached = { connections, cacheKey }
    return connections
  }
}

/**
 * Sets the peer URL of a single-member etcd cluster to this machine's address, because `k0s restore` keeps the URL of
 * the machine that made the backup.
 */
async function correctPeerUrl(
  { self }: KubernetesSpec,
  etcd: EtcdClient,
  { members: [localMember, ...otherMembers], hasQuorum }: EtcdObservation,
): Promise<void> {
  const url = etcdUrl(self.address, ETCD_PEER_PORT)
  if (
    !hasQuorum ||
    localMember === undefined ||
    otherMembers.length > 0 ||
    localMember.peerUrls.includes(url)
  ) {
    return
  }
  await etcd.updatePeerUrl(etcdUrl(LOOPBACK, ETCD_CLIENT_PORT), localMember.id, url)
}

async function observeAgent({ self }: KubernetesSpec, { apis }: Connections): Promise<ClusterObservation> {
  for (const api of apis.values()) {
    const node = await nullOnApiError(api.node(self.name))
    if (node !== null) return { ...NOTHING_OBSERVED, self: node, apiReady: true }
  }
  return NOTHING_OBSERVED
}
