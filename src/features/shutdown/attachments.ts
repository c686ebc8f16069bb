/**
 * Storage such as Longhorn detaches a volume some seconds after its pod has ended. If the machines went before that,
 * it would take their replicas for failed, one after another.
 */
import * as z from 'zod'
import { listObjects, type Requests } from '../../host/distribution/kubernetes/objects.ts'
import { claimsOf, mapPods } from '../../host/distribution/kubernetes/pods.ts'
import { readVolumes } from '../../host/observe/health/read-workloads.ts'

const attachmentSchema = z.object({
  spec: z.object({ nodeName: z.string(), source: z.object({ persistentVolumeName: z.string().optional() }) }),
})

/** Counts the volumes that are still attached to these machines. Those of pods that run on do not count. */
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
