/** Reads a Node's pods and network probe targets from the Kubernetes API. Servers also do this on behalf of agents. */

import { isIP } from 'node:net'
import * as z from 'zod'
import { INGRESS_CONTROLLER_NAMES } from '../../core/kubernetes/ingress-controllers.ts'
import { asWorkloadPod, SKIP_ANNOTATION, workloadPodSchema } from '../../core/serving/verdict.ts'
import type { KubernetesApi, KubernetesNode } from '../distribution/kubernetes/api.ts'
import { CORDONED_ANNOTATION } from '../distribution/kubernetes/nodes/drain.ts'
import { type ApiRequester, listObjects, readObject } from '../distribution/kubernetes/objects.ts'
import { listPods } from '../distribution/kubernetes/pods.ts'
import { type Pod, stringMap } from '../distribution/kubernetes/schemas.ts'
import { readVolumes, withStartErrors } from '../observe/health/read-workloads.ts'
import { toAppPod } from '../observe/health/workload-schemas.ts'
import { reconcileTestPod, type TestPodRequest, testPodSchema } from './test-pod.ts'

const PEERS_MAX = 6
const VOLUMES_MAX = 64
const ipSchema = z.union([z.ipv4(), z.ipv6()])
const targetSchema = z.object({ host: ipSchema, port: z.number().int().min(1).max(65_535) })
export type ProbeTarget = z.infer<typeof targetSchema>

const entryPointSchema = targetSchema.extend({
  /**
   * The Ingress Service's NodePort, which other machines use to probe this machine. They cannot use the load balancer
   * port, because their own kube-proxy would intercept that traffic.
   */
  nodePort: targetSchema.shape.port,
  /** The k3s load balancer pod on this machine, or null if there is none. `host` is null until the pod is ready. */
  balancer: z.object({ host: ipSchema.nullable() }).nullable(),
})
export type EntryPoint = z.infer<typeof entryPointSchema>

export const nodeScanSchema = z.object({
  skipAnnotation: z.string().max(256),
  testPod: testPodSchema,
  /** The cluster IP of the `kubernetes` Service. */
  service: ipSchema.nullable(),
  /** The cluster IP of the `kube-dns` Service. */
  dns: ipSchema.nullable(),
  /** The addresses of kube-system pods on other machines, which are used to test cross-node connectivity. */
  peers: z.array(targetSchema).max(PEERS_MAX),
  entryPoint: entryPointSchema.nullable(),
  /** The directories of the volumes on this machine. */
  volumes: z.array(z.string()).max(VOLUMES_MAX),
  pods: z.array(workloadPodSchema),
})
export type NodeScan = z.infer<typeof nodeScanSchema>

const serviceSchema = z.object({
  metadata: z.object({ name: z.string(), namespace: z.string() }),
  spec: z.object({
    clusterIP: ipSchema.nullable().catch(null),
    selector: stringMap,
    externalTrafficPolicy: z.string().optional(),
    loadBalancerSourceRanges: z.array(z.string()).default([]),
    ports: z.array(z.object({ port: z.number(), nodePort: z.number().optional() })).default([]),
  }),
})

const listActivePods: typeof listPods = async (api, options) =>
  (await listPods(api, options)).filter((pod) => !pod.isTerminating)

const isDnsPod = ({ metadata }: Pod): boolean => metadata.labels['k8s-app'] === 'kube-dns'

/** Creates or deletes the Node's test pod, and returns its pods and probe targets. Null if the Node does not exist. */
export async function scanNode(
  api: Pick<KubernetesApi, 'request' | 'node'>,
  name: string,
  testPodRequest: TestPodRequest,
): Promise<NodeScan | null> {
  const node = await api.node(name)
  if (node === null) return null

  // List unscheduled pods before this Node's pods, so that a pod that is scheduled between the two calls is not missed.
  // Unscheduled pods are irrelevant if a user cordoned the Node, because muster will not uncordon it.
  const staysCordoned = node.isCordoned && !(CORDONED_ANNOTATION in node.annotations)
  const unscheduled = staysCordoned ? [] : await listActivePods(api, { fieldSelector: 'spec.nodeName=' })
  const localPods = await listActivePods(api, { fieldSelector: `spec.nodeName=${name}` })

  const [testPod, systemPods, service, dns, entryPoint, volumes] = await Promise.all([
    reconcileTestPod(api, name, localPods, testPodRequest),
    listActivePods(api, { namespace: 'kube-system' }).then((pods) => pods.filter((pod) => pod.isReady)),
    readObject(api, '/api/v1/namespaces/default/services/kubernetes', serviceSchema),
    readObject(api, '/api/v1/namespaces/kube-system/services/kube-dns', serviceSchema),
    findEntryPoint(api, node),
    readVolumes(api),
  ])

  const peers = systemPods
    .filter(({ spec, status }) => spec.nodeName !== name && !spec.hostNetwork && isIP(status.podIP))
    // Prefer DNS pods as probe targets, because network policies usually allow traffic to them.
    .sort((a, b) => Number(isDnsPod(b)) - Number(isDnsPod(a)))
    .flatMap(({ spec, status }) => {
      const port = spec.containers.flatMap(({ ports }) => ports).find(({ protocol }) => protocol === 'TCP')
      return port === undefined ? [] : [{ host: status.podIP, port: port.containerPort }]
    })
  const pods = [...localPods, ...unscheduled.filter(({ spec }) => spec.nodeName === '')]
    .filter((pod) => pod.spec.restartPolicy === 'Always' && !pod.isFinished)
    .map(toAppPod)

  return {
    skipAnnotation: (node.annotations[SKIP_ANNOTATION] ?? '').slice(0, 256),
    testPod,
    service: service?.spec.clusterIP ?? null,
    dns: systemPods.some(isDnsPod) ? (dns?.spec.clusterIP ?? null) : null,
    peers: peers.slice(0, PEERS_MAX),
    entryPoint,
    volumes: volumes
      .flatMap(({ machine, claim, path }) => (machine === name && claim && path) || [])
      .slice(0, VOLUMES_MAX),
    pods: (await withStartErrors(api, pods)).map(asWorkloadPod),
  }
}

const INGRESS_CONTROLLER_SELECTOR = `app.kubernetes.io/name in (${INGRESS_CONTROLLER_NAMES.join()})`
const BALANCER_LABEL_PREFIX = 'svccontroller.k3s.cattle.io/svc'

/**
 * Returns the address and ports of the Ingress on this Node, or null if no ready Ingress controller serves the Node.
 */
export async function findEntryPoint(api: ApiRequester, node: KubernetesNode): Promise<EntryPoint | null> {
  const host = node.addresses.find(({ type }) => type === 'InternalIP')?.address
  const services = await listObjects(api, '/api/v1/services', serviceSchema, {
    labelSelector: INGRESS_CONTROLLER_SELECTOR,
  })
  for (const { metadata, spec } of services) {
    const webPort = spec.ports.find(({ port }) => port === 80 || port === 443)
    if (host === undefined || webPort?.nodePort === undefined || spec.loadBalancerSourceRanges.length > 0) {
      continue
    }

    const labelSelector = Object.entries(spec.selector)
      .map(([key, value]) => `${key}=${value}`)
      .join()
    const controllers = (await listActivePods(api, { namespace: metadata.namespace, labelSelector })).filter(
      (pod) => pod.isReady,
    )
    if (
      !controllers.some((pod) => spec.externalTrafficPolicy !== 'Local' || pod.spec.nodeName === node.name)
    ) {
      continue
    }

    const [balancerPod] = await listActivePods(api, {
      labelSelector: `${BALANCER_LABEL_PREFIX}name=${metadata.name},${BALANCER_LABEL_PREFIX}namespace=${metadata.namespace}`,
      fieldSelector: `spec.nodeName=${node.name}`,
    })
    const { port, nodePort } = webPort
    if (balancerPod === undefined) return { host, port: nodePort, nodePort, balancer: null }
    return {
      host,
      port,
      nodePort,
      balancer: { host: (balancerPod.isReady && balancerPod.status.podIP) || null },
    }
  }
  return null
}
