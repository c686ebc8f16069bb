/** The pods that use volumes. */
import * as z from 'zod'
import type { KubernetesApi } from '../../../host/distribution/kubernetes/api.ts'
import { pathOf, type Requests } from '../../../host/distribution/kubernetes/objects.ts'
import { listAll } from '../../../host/observe/health/read-workloads.ts'
import type { NamedWhy } from '../core/listing.ts'

const podSchema = z.object({
  metadata: z.object({
    name: z.string(),
    namespace: z.string(),
    deletionTimestamp: z.string().nullish(),
    ownerReferences: z.array(z.object({ kind: z.string() })).default([]),
  }),
  spec: z.object({
    nodeName: z.string().nullish(),
    volumes: z
      .array(
        z.object({
          name: z.string(),
          persistentVolumeClaim: z.object({ claimName: z.string() }).optional(),
          hostPath: z.object({ path: z.string() }).optional(),
        }),
      )
      .default([]),
    containers: z
      .array(
        z.object({
          name: z.string(),
          volumeMounts: z.array(z.object({ name: z.string(), readOnly: z.boolean().optional() })).default([]),
        }),
      )
      .default([]),
  }),
  status: z.object({ phase: z.string().optional() }).default({}),
})
type Spec = z.infer<typeof podSchema>['spec']

const writerOf = ({ containers }: Spec, volume: string): string | undefined =>
  containers.find(({ volumeMounts }) =>
    volumeMounts.some(({ name, readOnly }) => name === volume && !readOnly),
  )?.name

/** Without those that have ended. */
export async function podsUsing(api: Requests, claim: string) {
  const [namespace = '', claimName] = claim.split('/')
  return (await listAll(api, `/api/v1/namespaces/${namespace}/pods`, podSchema)).flatMap(
    ({ metadata, spec, status }) => {
      const volume = spec.volumes.find(
        ({ persistentVolumeClaim }) => persistentVolumeClaim?.claimName === claimName,
      )
      if (volume === undefined || status.phase === 'Succeeded' || status.phase === 'Failed') return []
      const { name, ownerReferences, deletionTimestamp } = metadata
      const container =
        status.phase === 'Running' && !deletionTimestamp ? writerOf(spec, volume.name) : undefined
      return {
        namespace,
        name,
        machine: spec.nodeName ?? null,
        isBare: ownerReferences.length === 0,
        isLeaving: Boolean(deletionTimestamp),
        claims: spec.volumes.flatMap(({ persistentVolumeClaim: used }) =>
          used ? `${namespace}/${used.claimName}` : [],
        ),
        /** The first running container that can write to the volume. */
        writer: container === undefined ? null : { namespace, name, container },
      }
    },
  )
}

/** One pass. Pods are deleted and not evicted, since a disruption budget would refuse. @returns how many were left */
export async function stopPods(
  api: Pick<KubernetesApi, 'request' | 'delete'>,
  claim: string,
  isAlive: (machine: string) => boolean,
): Promise<number> {
  const placed = (await podsUsing(api, claim)).filter(({ machine }) => machine !== null)
  for (const pod of placed) {
    const path = pathOf('/api/v1', 'pods', pod)
    // No kubelet will say that it has ended, and a StatefulSet would wait for that.
    if (!isAlive(pod.machine ?? '')) await api.delete(`${path}?gracePeriodSeconds=0`)
    else if (!pod.isLeaving) await api.delete(path)
  }
  return placed.length
}

/** What people's pods can write on their machines, apart from devices and sockets. */
export async function hostPaths(api: Requests): Promise<NamedWhy[]> {
  const pods = await listAll(api, '/api/v1/pods', podSchema)
  const names = pods.flatMap(({ metadata: { namespace }, spec }) =>
    spec.volumes.flatMap(({ name, hostPath }) =>
      namespace === 'kube-system' ||
      !hostPath ||
      /^\/(dev|proc|sys|run|var\/run)(\/|$)/.test(hostPath.path) ||
      !writerOf(spec, name)
        ? []
        : `${hostPath.path} of pods in ${namespace}`,
    ),
  )
  return [...new Set(names)].map((name) => ({ name, why: 'it is a hostPath' }))
}
