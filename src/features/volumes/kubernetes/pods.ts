/** Finds and stops the pods that use a volume. */
import type { ApiRequester } from '../../../host/distribution/kubernetes/objects.ts'
import { claimsOf, deletePod, evictPod, mapPods } from '../../../host/distribution/kubernetes/pods.ts'
import type { Pod } from '../../../host/distribution/kubernetes/schemas.ts'
import type { NamedReason } from '../core/listing.ts'

const findWritingContainer = (
  { containers }: Pod['spec'],
  volume: string,
  containerName?: string,
): string | undefined =>
  containers.find(
    ({ name: container, volumeMounts }) =>
      container === (containerName ?? container) &&
      volumeMounts.some(({ name, readOnly }) => name === volume && !readOnly),
  )?.name

/** Lists the unfinished pods that use the PersistentVolumeClaim, which is given as `namespace/name`. */
export async function podsUsing(api: ApiRequester, claim: string, containerName?: string) {
  const [namespace = '', claimName] = claim.split('/')
  const pods = await mapPods(api, { namespace }, (pod) => {
    const { metadata, spec, status, isTerminating } = pod
    const volume = spec.volumes.find((podVolume) => podVolume.persistentVolumeClaim?.claimName === claimName)
    if (volume === undefined || pod.isFinished) return null
    const container =
      status.phase === 'Running' && !isTerminating
        ? findWritingContainer(spec, volume.name, containerName)
        : undefined
    return {
      namespace,
      name: metadata.name,
      uid: metadata.uid,
      machine: spec.nodeName || null,
      isBare: metadata.ownerReferences.length === 0,
      isLeaving: isTerminating,
      isReady: pod.isReady,
      labels: metadata.labels,
      claims: claimsOf(pod),
      /** The pod's first running container that mounts the volume read-write, filtered by `containerName` if given. */
      writer: container === undefined ? null : { namespace, name: metadata.name, container },
    }
  })
  return pods.filter((pod) => pod !== null)
}

export type VolumePod = Awaited<ReturnType<typeof podsUsing>>[number]

/** Lists the unfinished pods that use any of the volumes. */
export async function podsUsingAny(
  api: ApiRequester,
  volumes: readonly { readonly claim: string }[],
): Promise<VolumePod[]> {
  const pods = (await Array.fromAsync(volumes, ({ claim }) => podsUsing(api, claim))).flat()
  return [...new Map(pods.map((pod) => [pod.name, pod])).values()]
}

/**
 * Evicts the scheduled pods among `pods`. Returns the reason if Kubernetes refuses that for one of them.
 * @param mayRun whether pods on a machine may still be at work. The other pods are deleted by force.
 */
export async function stopPods(
  api: ApiRequester,
  pods: readonly VolumePod[],
  mayRun: (machine: string) => boolean,
): Promise<string | null> {
  for (const pod of pods) {
    if (pod.machine === null) continue
    if (!mayRun(pod.machine)) {
      // A dead machine's kubelet never confirms a deletion, and a StatefulSet would wait forever.
      await deletePod(api, pod, { anyUid: true, gracePeriodSeconds: 0 })
    } else if (!pod.isLeaving) {
      const refusal = await evictPod(api, pod)
      if (refusal !== null) return `Kubernetes refuses to evict the pod ${pod.name}: ${refusal}`
    }
  }
  return null
}

/** Names the pods that have a machine, as "POD on MACHINE". */
export const scheduledPodNames = (pods: readonly { name: string; machine: string | null }[]): string[] =>
  pods.flatMap(({ name, machine }) => (machine === null ? [] : `${name} on ${machine}`))

/** Whether the pod can store data in its hostPath volume. Devices and sockets hold no data. */
export const isHostData = (spec: Pod['spec'], volume: string, path: string): boolean =>
  !/^\/(dev|proc|sys|run|var\/run)(\/|$)/.test(path) && findWritingContainer(spec, volume) !== undefined

/** Lists the hostPaths that pods outside kube-system can write to, except for devices and sockets. */
export async function hostPaths(api: ApiRequester): Promise<NamedReason[]> {
  const names = await mapPods(api, {}, ({ metadata: { namespace }, spec }) =>
    spec.volumes.flatMap(({ name, hostPath }) =>
      namespace === 'kube-system' || !hostPath || !isHostData(spec, name, hostPath.path)
        ? []
        : `${hostPath.path} of pods in ${namespace}`,
    ),
  )
  return [...new Set(names.flat())].map((name) => ({ name, why: 'it is a hostPath' }))
}
