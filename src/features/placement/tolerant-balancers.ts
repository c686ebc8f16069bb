/**
 * Makes the pods of k3s' load balancer (ServiceLB) tolerate the servers' taints. The cluster's virtual IP address can
 * move to any server, and a LoadBalancer Service responds there only if that server runs a ServiceLB pod.
 */
import * as z from 'zod'
import { acceptsPod, type Taint, tolerationsSchema } from '../../core/kubernetes/tolerations.ts'
import {
  type ApiRequester,
  listObjects,
  namespacedObjectPath,
  patchObject,
} from '../../host/distribution/kubernetes/objects.ts'
import { metadataSchema } from '../../host/distribution/kubernetes/schemas.ts'

const TOLERATIONS_ANNOTATION = 'svccontroller.k3s.cattle.io/tolerations'
/**
 * The Service annotation that records the tolerations that muster last set. If the Service's current tolerations
 * differ, a user has edited them, and muster does not overwrite them.
 */
const WRITTEN_ANNOTATION = 'muster.dev/tolerations'

const K3S_TOLERATIONS = tolerationsSchema.parse([
  { key: 'node-role.kubernetes.io/control-plane', operator: 'Exists', effect: 'NoSchedule' },
  { key: 'CriticalAddonsOnly', operator: 'Exists' },
])

const serviceSchema = z.object({
  metadata: metadataSchema,
  spec: z.object({ type: z.string().optional() }).prefault({}),
})

/** Returns the keys of the servers' taints that the pods of k3s' load balancer (ServiceLB) do not tolerate. */
export function untoleratedTaintKeys(servers: readonly { readonly taints: readonly Taint[] }[]): string[] {
  const untolerated = servers
    .flatMap(({ taints }) => taints)
    .filter((taint) => !acceptsPod({ taints: [taint] }, K3S_TOLERATIONS))
  return [...new Set(untolerated.map(({ key }) => key))].sort()
}

/**
 * Adds tolerations for the given taint keys to all LoadBalancer Services, and returns the Services that changed. It
 * does nothing if `keys` is empty, because removing obsolete tolerations would restart the load balancer pods.
 */
export async function addBalancerTolerations(api: ApiRequester, keys: readonly string[]): Promise<string[]> {
  if (keys.length === 0) return []

  const desired = JSON.stringify(keys.map((key) => ({ key, operator: 'Exists' })))
  // Change a Service only if it has no tolerations yet, or still has those that muster wrote.
  const outdatedServices = (await listObjects(api, '/api/v1/services', serviceSchema)).filter(
    ({ metadata: { annotations }, spec }) =>
      spec.type === 'LoadBalancer' &&
      annotations[TOLERATIONS_ANNOTATION] !== desired &&
      [undefined, annotations[WRITTEN_ANNOTATION]].includes(annotations[TOLERATIONS_ANNOTATION]),
  )

  for (const service of outdatedServices) {
    await patchObject(api, namespacedObjectPath('/api/v1', 'services', service.metadata), service, {
      metadata: { annotations: { [TOLERATIONS_ANNOTATION]: desired, [WRITTEN_ANNOTATION]: desired } },
    })
  }
  return outdatedServices.map(({ metadata }) => `${metadata.namespace}/${metadata.name}`)
}
