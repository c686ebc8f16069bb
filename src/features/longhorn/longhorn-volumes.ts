/** Reads Longhorn's volumes and replicas from its custom resources. The list is empty if Longhorn is not installed. */

import * as z from 'zod'
import { type ApiRequester, listObjects } from '../../host/distribution/kubernetes/objects.ts'
import type { ReplicatedVolume } from '../../host/distribution/kubernetes/replicated-volumes.ts'
import { metadataSchema, section, text } from '../../host/distribution/kubernetes/schemas.ts'

const LONGHORN_API_PATH = '/apis/longhorn.io/v1beta2'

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

export async function readLonghornVolumes(api: ApiRequester): Promise<ReplicatedVolume[]> {
  const volumes = await listObjects(api, `${LONGHORN_API_PATH}/volumes`, volumeSchema)
  if (volumes.length === 0) return []

  const scheduledReplicas = (await listObjects(api, `${LONGHORN_API_PATH}/replicas`, replicaSchema)).filter(
    ({ metadata, spec }) => !metadata.deletionTimestamp && spec.nodeID !== '',
  )
  const replicasByVolume = Map.groupBy(scheduledReplicas, ({ spec }) => spec.volumeName)
  return volumes.map(({ metadata, spec, status }) => {
    const { pvName, namespace, pvcName, lastPVCRefAt } = status.kubernetesStatus

    const machinesWith = (test: (replica: Replica) => boolean): string[] =>
      replicasByVolume
        .get(metadata.name)
        ?.flatMap((replica) => (test(replica.spec) ? replica.spec.nodeID : [])) ?? []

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
