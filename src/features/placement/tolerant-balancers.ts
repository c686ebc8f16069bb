/**
 * Makes the pods of k3s' load balancer tolerate the servers' taints. A LoadBalancer Service responds only on machines
 * that run such a pod, and any server may hold the shared address.
 */
import * as z from 'zod'
import { acceptsPod, type Taint, tolerationsSchema } from '../../core/kubernetes/tolerations.ts'
import {
  listObjects,
  patchObject,
  pathOf,
  type Requests,
} from '../../host/distribution/kubernetes/objects.ts'
import { metadataSchema } from '../../host/distribution/kubernetes/schemas.ts'

const TOLERATIONS = 'svccontroller.k3s.cattle.io/tolerations'
/** This annotation records what muster wrote. Tolerations that differ were set by an operator, and are kept. */
const WRITTEN = 'muster.dev/tolerations'

const OF_K3S = tolerationsSchema.parse([
  { key: 'node-role.kubernetes.io/control-plane', operator: 'Exists', effect: 'NoSchedule' },
  { key: 'CriticalAddonsOnly', operator: 'Exists' },
])

const serviceSchema = z.object({
  metadata: metadataSchema,
  spec: z.object({ type: z.string().optional() }).prefault({}),
})

/** The keys of the taints that keep k3s' load balancer off these servers. */
export function repellingKeys(servers: readonly { readonly taints: readonly Taint[] }[]): string[] {
  const repelling = servers
    .flatMap(({ taints }) => taints)
    .filter((one) => !acceptsPod({ taints: [one] }, OF_K3S))
  return [...new Set(repelling.map(({ key }) => key))].sort()
}

/**
 * Adds tolerations for these taint keys to the LoadBalancer Services, and returns the Services that changed. If `keys`
 * is empty, old tolerations are kept, because any change restarts the load balancer pods.
 */
export async function letBalancersTolerate(api: Requests, keys: readonly string[]): Promise<string[]> {
  if (keys.length === 0) return []
  const wanted = JSON.stringify(keys.map((key) => ({ key, operator: 'Exists' })))
  const due = (await listObjects(api, '/api/v1/services', serviceSchema)).filter(
    ({ metadata: { annotations }, spec }) =>
      spec.type === 'LoadBalancer' &&
      annotations[TOLERATIONS] !== wanted &&
      [undefined, annotations[WRITTEN]].includes(annotations[TOLERATIONS]),
  )
  for (const service of due)
    await patchObject(api, pathOf('/api/v1', 'services', service.metadata), service, {
      metadata: { annotations: { [TOLERATIONS]: wanted, [WRITTEN]: wanted } },
    })
  return due.map(({ metadata }) => `${metadata.namespace}/${metadata.name}`)
}
