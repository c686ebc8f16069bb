/** The test pod runs the sandbox image, which every machine has, and meets the restricted Pod Security Standard. */
import * as z from 'zod'
import { KubernetesApiError } from '../distribution/kubernetes/api.ts'
import { nullOnStatus } from '../distribution/kubernetes/api-error.ts'
import { listObjects, type Requests } from '../distribution/kubernetes/objects.ts'
import { deletePod } from '../distribution/kubernetes/pods.ts'
import { eventSchema, type Pod } from '../distribution/kubernetes/schemas.ts'
import { asWorkloadPod } from './pods.ts'

const LABEL = 'muster.dev/serving-check'
const NAMESPACE = '/api/v1/namespaces/kube-system'
const POLICIES = '/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies'
const ACCOUNT = 'muster-check'
const REASON_MAX = 260

/** The test pod that the caller wants on its Node, or null for none. */
export const testPodRequestSchema = z
  .object({ id: z.string().regex(/^[0-9a-f]{12}$/), image: z.string().max(512) })
  .nullable()
export type TestPodRequest = z.infer<typeof testPodRequestSchema>

export const testPodSchema = z.object({
  /** `refused`: the API server did not admit it. `full`: the Node has its maximum number of pods. */
  state: z.enum(['starting', 'running', 'failing', 'refused', 'full']),
  container: z.string().max(128).optional(),
  reason: z.string().max(300),
})
export type TestPod = z.infer<typeof testPodSchema>

const STARTING: TestPod = { state: 'starting', reason: 'the kubelet has not started it' }

/** Creates the wanted test pod, and deletes all others of this Node. @param pods the Node's pods */
export async function reconcileTestPod(
  api: Requests,
  node: string,
  pods: readonly Pod[],
  wanted: TestPodRequest,
): Promise<TestPod> {
  const own = pods.filter(({ metadata }) => metadata.namespace === 'kube-system' && LABEL in metadata.labels)
  const found = own.find(({ metadata }) => metadata.labels[LABEL] === wanted?.id)
  for (const pod of own)
    if (pod !== found || pod.isFinished) await deletePod(api, pod.metadata, { anyUid: true })
  if (found !== undefined) return await stateOf(api, found)
  try {
    if (wanted !== null) await create(api, node, wanted)
    return STARTING
  } catch (error) {
    if (!(error instanceof KubernetesApiError) || error.status === null) throw error
    return { state: 'refused', reason: error.message }
  }
}

async function stateOf(api: Requests, pod: Pod): Promise<TestPod> {
  const { container, reason } = asWorkloadPod(pod)
  if (container !== null) return { state: 'running', container, reason: '' }
  if (pod.isFinished) return { state: pod.status.reason.startsWith('OutOf') ? 'full' : 'failing', reason }
  // Only an event says why a sandbox cannot be created. The root cause is at the end of its message.
  const fieldSelector = `involvedObject.uid=${pod.metadata.uid},type=Warning`
  const events = await listObjects(api, `${NAMESPACE}/events`, eventSchema, { fieldSelector })
  const message = events.at(-1)?.message.replace(/rpc error: code = \w+ desc = |"?[0-9a-f]{64}"?/g, '')
  if (message === undefined) return STARTING
  return {
    state: 'failing',
    reason: message.length > REASON_MAX ? message.slice(-REASON_MAX).replace(/^.*?: /, '') : message,
  }
}

async function create(
  api: Requests,
  nodeName: string,
  { id, image }: NonNullable<TestPodRequest>,
): Promise<void> {
  const [name, labels] = [`muster-check-${id}`, { [LABEL]: id }]
  // A kubelet can get tokens for its pods' service accounts, and `default` may have been given permissions.
  await nullOnStatus(
    409,
    api.request('POST', `${NAMESPACE}/serviceaccounts`, { metadata: { name: ACCOUNT } }),
  )
  const policies = await listObjects(api, POLICIES, z.object({}))
  const securityContext = { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } }
  const created = await api.request('POST', `${NAMESPACE}/pods`, {
    metadata: { name, labels },
    // The pod bypasses the scheduler and requests no resources, so it fits on a cordoned or fully booked Node.
    spec: {
      nodeName,
      restartPolicy: 'Never',
      activeDeadlineSeconds: 3_600,
      terminationGracePeriodSeconds: 0,
      serviceAccountName: ACCOUNT,
      automountServiceAccountToken: false,
      enableServiceLinks: false,
      tolerations: [{ operator: 'Exists' }],
      securityContext: { runAsNonRoot: true, runAsUser: 65_535, seccompProfile: { type: 'RuntimeDefault' } },
      containers: [{ name: 'pause', image, imagePullPolicy: 'IfNotPresent', securityContext }],
    },
  })
  if (policies.length === 0) return
  // A default-deny policy takes effect some time after a pod starts, which would make the results random.
  const { uid } = z.object({ metadata: z.object({ uid: z.string() }) }).parse(JSON.parse(created)).metadata
  await api.request('POST', POLICIES, {
    metadata: {
      name: `muster-check-${uid}`,
      ownerReferences: [{ apiVersion: 'v1', kind: 'Pod', name, uid }],
    },
    spec: { podSelector: { matchLabels: labels }, policyTypes: ['Egress'], egress: [{}] },
  })
}
