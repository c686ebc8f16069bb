/** Reads Longhorn's volumes and replicas from its custom resources. The list is empty if Longhorn is not installed. */

import * as z from 'zod'
import { listObjects, type Requests } from '../../host/distribution/kubernetes/objects.ts'
import type { ReplicatedVolume } from '../../host/distribution/kubernetes/replicated-volumes.ts'
import { metadataSchema, section, text } from '../../host/distribution/kubernetes/schemas.ts'

const LONGHORN = '/apis/longhorn.io/v1beta2'

const volumeSchema = z.object({
  metadata: metadataSchema,
  spec: section({ nodeID: text }),
  status: section({
    robustness: text,
    kubernetesStatus: section({ pvName: text, namespace: text, pvcName: text, lastPVCRefAt: text }),
  }),
})
const replicaSchema = z.object({
  metadata: z.object({ deletionTimestamp: z.string().nullish() }),
  spec: z.object({ volumeName: text, nodeID: text, healthyAt: text, failedAt: text }),
})
type Replica = z.infer<typeof replicaSchema>['spec']

export async function readLonghornVolumes(api: Requests): Promise<ReplicatedVolume[]> {
  const volumes = await listObjects(api, `${LONGHORN}/volumes`, volumeSchema)
  if (volumes.length === 0) return []
  const placed = (await listObjects(api, `${LONGHORN}/replicas`, replicaSchema)).filter(
    ({ metadata, spec }) => !metadata.deletionTimestamp && spec.nodeID !== '',
  )
  const replicas = Map.groupBy(placed, ({ spec }) => spec.volumeName)
  return volumes.map(({ metadata, spec, status }) => {
    const { pvName, namespace, pvcName, lastPVCRefAt } = status.kubernetesStatus

    const machinesWith = (test: (replica: Replica) => boolean): string[] =>
      replicas.get(metadata.name)?.flatMap((one) => (test(one.spec) ? one.spec.nodeID : [])) ?? []

    return {
      name: pvName || metadata.name,
      // Use the volume's own name if its PVC was deleted. Longhorn then keeps `pvcName`, but sets `lastPVCRefAt`.
      claim: pvcName === '' || lastPVCRefAt !== '' ? metadata.name : `${namespace}/${pvcName}`,
      isInUse: spec.nodeID !== '',
      isHealthy: status.robustness === 'healthy',
      good: machinesWith(({ healthyAt, failedAt }) => healthyAt !== '' && failedAt === ''),
      rebuilding: machinesWith(({ healthyAt, failedAt }) => healthyAt === '' && failedAt === ''),
      failed: machinesWith(({ failedAt }) => failedAt !== ''),
    }
  })
}
