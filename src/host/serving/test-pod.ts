/**
 * Manages the test pod that verifies a Node during a rollout. The pod runs the pause image, which every machine already
 * has, and meets the restricted Pod Security Standard.
 */
import * as z from 'zod'
import { asWorkloadPod } from '../../core/serving/verdict.ts'
import { KubernetesApiError } from '../distribution/kubernetes/api.ts'
import { nullOnStatus } from '../distribution/kubernetes/api-error.ts'
import { type ApiRequester, listObjects } from '../distribution/kubernetes/objects.ts'
import { deletePod, listPods } from '../distribution/kubernetes/pods.ts'
import { eventSchema, type Pod } from '../distribution/kubernetes/schemas.ts'
import { extractRootCause } from '../observe/health/read-workloads.ts'
import { toAppPod } from '../observe/health/workload-schemas.ts'

const TEST_POD_LABEL = 'muster.dev/serving-check'
const NAMESPACE_PATH = '/api/v1/namespaces/kube-system'
const NETWORK_POLICIES_PATH = '/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies'
const SERVICE_ACCOUNT = 'muster-check'
const REASON_LENGTH_MAX = 300
/** The kubelet keeps ConfigMaps on its disk, and Secrets and tokens in a tmpfs. The test pod needs both to work. */
const TEST_VOLUMES = [
  { name: 'disk', emptyDir: {} },
  { name: 'memory', emptyDir: { medium: 'Memory' } },
]

/** The ID and image of the test pod to run on the caller's Node. Null deletes any existing test pod. */
export const testPodRequestSchema = z
  .object({ id: z.string().regex(/^[0-9a-f]{12}$/), image: z.string().max(512) })
  .nullable()
export type TestPodRequest = z.infer<typeof testPodRequestSchema>

export const testPodSchema = z.object({
  /** The test pod's state. `refused` means that the API server rejected it, and `full` that the Node is at max-pods. */
  state: z.enum(['starting', 'running', 'failing', 'refused', 'full']),
  container: z.string().max(128).optional(),
  reason: z.string().max(REASON_LENGTH_MAX),
})
export type TestPod = z.infer<typeof testPodSchema>

const STARTING: TestPod = { state: 'starting', reason: 'the kubelet has not started it' }

/** Creates the requested test pod, and deletes any other test pods in `pods`, the list of the Node's pods. */
export async function reconcileTestPod(
  api: ApiRequester,
  node: string,
  pods: readonly Pod[],
  request: TestPodRequest,
): Promise<TestPod> {
  const testPods = pods.filter(
    ({ metadata }) => metadata.namespace === 'kube-system' && TEST_POD_LABEL in metadata.labels,
  )
  const requestedPod = testPods.find(({ metadata }) => metadata.labels[TEST_POD_LABEL] === request?.id)
  for (const pod of testPods) {
    if (pod !== requestedPod || pod.isFinished) await deletePod(api, pod.metadata, { anyUid: true })
  }

  if (requestedPod !== undefined) return await readTestPodState(api, requestedPod)

  try {
    if (request !== null) await createTestPod(api, node, request)
    return STARTING
  } catch (error) {
    if (!(error instanceof KubernetesApiError) || error.status === null) throw error
    return { state: 'refused', reason: withPolicyHint(error.message) }
  }
}

/** Matches the refusals of an admission policy and of an admission webhook. */
const POLICY_DENIAL = /denied (the )?request/
const POLICY_HINT = '; exempt the pods muster-check-* in kube-system'

function withPolicyHint(refusal: string): string {
  if (!POLICY_DENIAL.test(refusal)) return refusal
  return `${refusal.slice(0, REASON_LENGTH_MAX - POLICY_HINT.length)}${POLICY_HINT}`
}

/** Returns the IP address of the Node's test pod, or null if none is ready. */
export async function testPodAddress(api: ApiRequester, node: string): Promise<string | null> {
  const pods = await listPods(api, {
    namespace: 'kube-system',
    labelSelector: TEST_POD_LABEL,
    fieldSelector: `spec.nodeName=${node}`,
  })
  return pods.find((pod) => pod.isReady && !pod.isTerminating)?.status.podIP || null
}

async function readTestPodState(api: ApiRequester, pod: Pod): Promise<TestPod> {
  const { container, reason } = asWorkloadPod(toAppPod(pod))
  if (container !== null) return { state: 'running', container, reason: '' }
  if (pod.isFinished) return { state: pod.status.reason.startsWith('OutOf') ? 'full' : 'failing', reason }

  // Any warning counts as a failure of the test pod, which depends on nothing but its machine.
  const fieldSelector = `involvedObject.uid=${pod.metadata.uid},type=Warning`
  const events = await listObjects(api, `${NAMESPACE_PATH}/events`, eventSchema, { fieldSelector })
  const message = events.at(-1)?.message
  return message === undefined ? STARTING : { state: 'failing', reason: extractRootCause(message) }
}

async function createTestPod(
  api: ApiRequester,
  nodeName: string,
  { id, image }: NonNullable<TestPodRequest>,
): Promise<void> {
  const name = `muster-check-${id}`
  const labels = { [TEST_POD_LABEL]: id }

  // Give the test pod a service account without permissions. A node can obtain the token of any pod that it runs, so
  // using `default` would give the node whatever permissions that account has.
  await nullOnStatus(
    409,
    api.request('POST', `${NAMESPACE_PATH}/serviceaccounts`, { metadata: { name: SERVICE_ACCOUNT } }),
  )

  const policies = await listObjects(api, NETWORK_POLICIES_PATH, z.object({}))
  const securityContext = { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } }
  // A subPath needs a bind mount by the kubelet, as many apps' configuration files do.
  const volumeMounts = TEST_VOLUMES.map(({ name }) => ({ name, mountPath: `/${name}`, subPath: name }))

  const createPod = (resources: object): Promise<string> =>
    api.request('POST', `${NAMESPACE_PATH}/pods`, {
      metadata: { name, labels },
      // The test pod sets `nodeName` and requests no resources, so it runs even on a cordoned or fully allocated Node.
      spec: {
        nodeName,
        restartPolicy: 'Never',
        activeDeadlineSeconds: 3_600,
        terminationGracePeriodSeconds: 0,
        serviceAccountName: SERVICE_ACCOUNT,
        automountServiceAccountToken: false,
        enableServiceLinks: false,
        tolerations: [{ operator: 'Exists' }],
        securityContext: {
          runAsNonRoot: true,
          runAsUser: 65_535,
          seccompProfile: { type: 'RuntimeDefault' },
        },
        containers: [
          { name: 'pause', image, imagePullPolicy: 'IfNotPresent', securityContext, volumeMounts, resources },
        ],
        volumes: TEST_VOLUMES,
      },
    })

  // Limits need the kernel's CPU and memory controllers. A LimitRange may refuse these values, and then sets its own.
  const limitedResources = { requests: { cpu: '0', memory: '0' }, limits: { cpu: '1', memory: '128Mi' } }
  const created = (await nullOnStatus(403, createPod(limitedResources))) ?? (await createPod({}))
  if (policies.length === 0) return

  // The namespace has NetworkPolicies, so add one that allows the test pod's traffic. A default-deny policy takes effect
  // shortly after a pod starts, and would otherwise make the pod's network probes fail intermittently.
  const { uid } = z.object({ metadata: z.object({ uid: z.string() }) }).parse(JSON.parse(created)).metadata
  await api.request('POST', NETWORK_POLICIES_PATH, {
    metadata: {
      name: `muster-check-${uid}`,
      ownerReferences: [{ apiVersion: 'v1', kind: 'Pod', name, uid }],
    },
    spec: {
      podSelector: { matchLabels: labels },
      policyTypes: ['Ingress', 'Egress'],
      ingress: [{}],
      egress: [{}],
    },
  })
}
