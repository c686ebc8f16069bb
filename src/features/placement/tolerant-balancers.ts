/**
 * Makes the pods of k3s' load balancer (ServiceLB) tolerate the servers' taints. The cluster's virtual IP address can
 * move to any server, and a LoadBalancer Service responds there only if that server runs a ServiceLB pod.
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
/**
 * The Service annotation that records the tolerations that muster last set. If the Service's current tolerations
 * differ, a user has edited them, and muster does not overwrite them.
 */
const WRITTEN = 'muster.dev/tolerations'

const OF_K3S = tolerationsSchema.parse([
  { key: 'node-role.kubernetes.io/control-plane', operator: 'Exists', effect: 'NoSchedule' },
  { key: 'CriticalAddonsOnly', operator: 'Exists' },
])

const serviceSchema = z.object({
  metadata: metadataSchema,
  spec: z.object({ type: z.string().optional() }).prefault({}),
})

/** Returns the keys of the servers' taints that the pods of k3s' load balancer (ServiceLB) do not tolerate. */
export function repellingKeys(servers: readonly { readonly taints: readonly Taint[] }[]): string[] {
  const repelling = servers
    .flatMap(({ taints }) => taints)
    .filter((one) => !acceptsPod({ taints: [one] }, OF_K3S))
  return [...new Set(repelling.map(({ key }) => key))].sort()
}

/**
 * Adds tolerations for the given taint keys to all LoadBalancer Services, and returns the Services that changed. It
 * does nothing if `keys` is empty, because removing obsolete tolerations would restart the load balancer pods.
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
  for (const service of due) {
    await patchObject(api, pathOf('/api/v1', 'services', service.metadata), service, {
      metadata: { annotations: { [TOLERATIONS]: wanted, [WRITTEN]: wanted } },
    })
  }
  return due.map(({ metadata }) => `${metadata.namespace}/${metadata.name}`)
}
