/**
 * Stops the apps for a shutdown, and lets them start again. All Nodes are cordoned before the first pod is deleted,
 * so the replacements wait. The mark is on the Nodes, and so in the shutdown's backup: any server can undo it.
 */
import * as z from 'zod'
import type { KubernetesApi, KubernetesNode } from '../../host/distribution/kubernetes/api.ts'
import { CORDONED } from '../../host/distribution/kubernetes/nodes/drain.ts'
import { listObjects } from '../../host/distribution/kubernetes/objects.ts'
import { deletePod, isDrainable } from '../../host/distribution/kubernetes/pods.ts'
import { volumesToDetach } from './attachments.ts'

/** `on` or `absent`: what the machine was at the shutdown. */
export const SHUT_DOWN = 'muster.dev/shutdown'

const WEBHOOKS = '/apis/admissionregistration.k8s.io/v1'
const webhooksSchema = z.object({
  webhooks: z
    .array(z.object({ clientConfig: z.object({ service: z.object({ namespace: z.string() }).nullish() }) }))
    .nullish(),
})

/**
 * Apps need DNS and storage while they stop. And without the pod of an admission webhook, Kubernetes may refuse the
 * very change that would let that pod start again.
 */
async function systemNamespaces(api: KubernetesApi): Promise<Set<string>> {
  const lists = await Promise.all(
    ['validating', 'mutating'].map((kind) =>
      listObjects(api, `${WEBHOOKS}/${kind}webhookconfigurations`, webhooksSchema),
    ),
  )
  const hooks = lists.flat().flatMap(({ webhooks }) => webhooks ?? [])
  return new Set([
    'kube-system',
    ...hooks.flatMap(({ clientConfig }) => clientConfig.service?.namespace ?? []),
  ])
}

/**
 * One pass; it can be repeated on any server. Pods are deleted and not evicted: a disruption budget would refuse.
 * @param going names of the machines that have the order. On others no kubelet may be there to end a pod.
 * @param asked UIDs of the pods that earlier passes found, to which this one adds
 * @returns how many still run, and after that how many of their volumes are still attached
 */
export async function stopApps(
  api: KubernetesApi,
  going: readonly string[],
  asked: Set<string>,
): Promise<number> {
  const nodes = await api.nodes()
  // A cordon of a person or of a drain stays theirs.
  await Promise.all(
    nodes
      .filter(({ isCordoned }) => !isCordoned)
      .map(({ name }) =>
        api.patchNode(name, {
          metadata: { annotations: { [SHUT_DOWN]: going.includes(name) ? 'on' : 'absent' } },
          spec: { unschedulable: true },
        }),
      ),
  )
  const spared = await systemNamespaces(api)
  const ready = nodes.filter(({ name, ready }) => ready && going.includes(name))
  const pods = (await Promise.all(ready.map(({ name }) => api.pods(name))))
    .flat()
    .filter((pod) => isDrainable(pod) && !spared.has(pod.metadata.namespace))
  // A pod that tolerates the cordon comes back at once, and is left alone then.
  if (asked.size === 0) for (const pod of pods) asked.add(pod.metadata.uid)
  const left = pods.filter((pod) => asked.has(pod.metadata.uid))
  await Promise.all(
    left.filter((pod) => !pod.isTerminating).map((pod) => deletePod(api, pod.metadata, { anyUid: true })),
  )
  return (
    left.length ||
    (await volumesToDetach(
      api,
      ready.map(({ name }) => name),
    ))
  )
}

export const markedNodes = async (api: KubernetesApi): Promise<KubernetesNode[]> =>
  (await api.nodes()).filter(({ annotations }) => SHUT_DOWN in annotations)

export async function startApps(api: KubernetesApi, marked: readonly KubernetesNode[]): Promise<void> {
  await Promise.all(
    marked.map(({ name, annotations }) =>
      api.patchNode(name, {
        metadata: { annotations: { [SHUT_DOWN]: null } },
        ...(CORDONED in annotations ? {} : { spec: { unschedulable: null } }),
      }),
    ),
  )
}
