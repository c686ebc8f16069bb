/** Checks whether this server's Kubernetes API is usable, and connects to it as the administrator. */

import { parse } from 'yaml'
import * as z from 'zod'
import { type DistributionKind, isKubernetes } from '../../core/base/settings.ts'
import { isSpaceAlarm } from '../../core/plan/datastore-alarms.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { type ClientCredentials, connectKubernetes, type KubernetesApi } from './kubernetes/api.ts'
import { type ListCollection, watchedLists } from './kubernetes/watched-lists.ts'

export interface LocalControlPlane {
  distribution(): { readonly kind: DistributionKind; readonly index: number } | null
  status(): StatusDocument
  /** Returns the administrator's kubeconfig. Throws if this machine has no kubeconfig. */
  kubeconfig(): Promise<string>
}

export const runsControlPlane = (controlPlane: LocalControlPlane): boolean =>
  statusIfServing(controlPlane) !== null

/**
 * Whether this machine is both a healthy Kubernetes server and muster's leader. During a change of leader, this can
 * briefly be true on two servers.
 */
export function leadsControlPlane(controlPlane: LocalControlPlane): boolean {
  const clusterStatus = statusIfServing(controlPlane)
  return clusterStatus !== null && clusterStatus.cluster.leader === clusterStatus.self.id
}

/** Returns the cluster status if this machine is a healthy Kubernetes server, and null otherwise. */
function statusIfServing({
  distribution: plannedDistribution,
  status,
}: LocalControlPlane): StatusDocument | null {
  if (!isKubernetes(plannedDistribution()?.kind ?? 'none')) return null

  const clusterStatus = status()
  const { self, distribution, problems } = clusterStatus
  // Treat the server as working if etcd has exceeded its storage quota (NOSPACE), because etcd still serves reads.
  const isServing = distribution.healthy || problems.some(isSpaceAlarm)

  return self.role === 'server' && self.stage === 'ready' && isServing ? clusterStatus : null
}

export interface LocalApiClient {
  readonly kubeconfig: string
  readonly api: KubernetesApi
  readonly watchedList: ListCollection
}
let cachedClient: LocalApiClient | null = null

/**
 * Returns the administrator's client for the local API server. All components share its connections, so none may close
 * it. New credentials replace the client, and the old connections close once they are unused.
 */
export async function getLocalApiClient(
  controlPlane: Pick<LocalControlPlane, 'kubeconfig'>,
): Promise<LocalApiClient> {
  const kubeconfig = await controlPlane.kubeconfig()
  if (cachedClient?.kubeconfig === kubeconfig) return cachedClient

  const { server, credentials } = parseKubeconfig(kubeconfig)
  const api = connectKubernetes(server, credentials)
  cachedClient = { kubeconfig, api, watchedList: watchedLists(api) }
  return cachedClient
}

/** Calls `use` with the API of {@link getLocalApiClient}. Every read reaches the API server. */
export const withLocalApi = async <T>(
  controlPlane: Pick<LocalControlPlane, 'kubeconfig'>,
  use: (api: KubernetesApi) => Promise<T>,
): Promise<T> => await use((await getLocalApiClient(controlPlane)).api)

const base64TextSchema = z.base64().transform((text) => Buffer.from(text, 'base64').toString('utf8'))
const kubeconfigSchema = z.object({
  clusters: z.tuple([
    z.object({ cluster: z.object({ server: z.string(), 'certificate-authority-data': base64TextSchema }) }),
  ]),
  users: z.tuple([
    z.object({
      user: z.object({ 'client-certificate-data': base64TextSchema, 'client-key-data': base64TextSchema }),
    }),
  ]),
})

export function parseKubeconfig(kubeconfig: string): {
  readonly server: string
  readonly credentials: ClientCredentials
} {
  const { clusters, users } = kubeconfigSchema.parse(parse(kubeconfig))
  const [{ cluster }] = clusters
  const [{ user }] = users

  const credentials = {
    ca: cluster['certificate-authority-data'],
    cert: user['client-certificate-data'],
    key: user['client-key-data'],
  }
  return { server: cluster.server, credentials }
}
