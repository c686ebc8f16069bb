/** Whether muster may use this server's own Kubernetes API now, and with which credentials. */

import { parse } from 'yaml'
import * as z from 'zod'
import { type DistributionKind, isKubernetes } from '../../core/base/settings.ts'
import { isSpaceAlarm } from '../../core/plan/space-alarm.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { type ClientCredentials, connectKubernetes, type KubernetesApi } from './kubernetes/api.ts'

export interface LocalControlPlane {
  distribution(): { readonly kind: DistributionKind; readonly index: number } | null
  status(): StatusDocument
  /** The administrator's. Throws where there is none. */
  kubeconfig(): Promise<string>
}

export const runsControlPlane = (own: LocalControlPlane): boolean => serving(own) !== null

/** Two servers may both say yes for a moment. */
export function leadsControlPlane(own: LocalControlPlane): boolean {
  const seen = serving(own)
  return seen !== null && seen.cluster.leader === seen.self.id
}

/** Null on all but healthy servers. Returns the status, which is expensive to build. */
function serving({ distribution: planned, status }: LocalControlPlane): StatusDocument | null {
  if (!isKubernetes(planned()?.kind ?? 'none')) return null
  const seen = status()
  const { self, distribution, problems } = seen
  // A full datastore still answers what is read.
  const isServing = distribution.healthy || problems.some(isSpaceAlarm)
  return self.role === 'server' && self.stage === 'ready' && isServing ? seen : null
}

/** As the administrator, with a connection of its own. */
export async function withOwnApi<T>(
  { kubeconfig }: Pick<LocalControlPlane, 'kubeconfig'>,
  use: (api: KubernetesApi) => Promise<T>,
): Promise<T> {
  const { server, credentials } = parseKubeconfig(await kubeconfig())
  const api = connectKubernetes(server, credentials)
  try {
    return await use(api)
  } finally {
    api.close()
  }
}

const base64 = z.base64().transform((text) => Buffer.from(text, 'base64').toString('utf8'))
const kubeconfigSchema = z.object({
  clusters: z.tuple([
    z.object({ cluster: z.object({ server: z.string(), 'certificate-authority-data': base64 }) }),
  ]),
  users: z.tuple([
    z.object({ user: z.object({ 'client-certificate-data': base64, 'client-key-data': base64 }) }),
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
