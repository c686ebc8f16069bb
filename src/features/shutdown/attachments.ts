/**
 * Lets a shutdown wait until volumes are detached. Storage such as Longhorn detaches a volume a few seconds after its
 * pod has stopped, and would mark the replicas as failed if their machines powered off before that.
 */
import * as z from 'zod'
import { listObjects, type Requests } from '../../host/distribution/kubernetes/objects.ts'
import { claimsOf, mapPods } from '../../host/distribution/kubernetes/pods.ts'
import { readVolumes } from '../../host/observe/health/read-workloads.ts'

const attachmentSchema = z.object({
  spec: z.object({ nodeName: z.string(), source: z.object({ persistentVolumeName: z.string().optional() }) }),
})

/** Counts the volumes that are still attached to these machines, except those that a running pod uses. */
export async function volumesToDetach(api: Requests, machines: readonly string[]): Promise<number> {
  const all = await listObjects(api, '/apis/storage.k8s.io/v1/volumeattachments', attachmentSchema)
  const attached = all.filter(({ spec }) => machines.includes(spec.nodeName))
  if (attached.length === 0) return 0
  const claims = new Map((await readVolumes(api)).map(({ name, claim }) => [name, claim]))
  const mounted = await mapPods(api, {}, (pod) =>
    pod.status.phase === 'Running' ? claimsOf(pod).map((claim) => `${pod.spec.nodeName} ${claim}`) : [],
  )
  const used = new Set(mounted.flat())
  return attached.filter(
    ({ spec }) => !used.has(`${spec.nodeName} ${claims.get(spec.source.persistentVolumeName ?? '')}`),
  ).length
}
