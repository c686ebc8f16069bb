/**
 * Implements pod eviction with PodDisruptionBudgets, and the restrictions on kubelets. See
 * pkg/registry/core/pod/storage/eviction.go and plugin/pkg/admission/noderestriction in Kubernetes. Only the pods
 * of workloads/ are scheduled, so tests assign other pods to Nodes themselves.
 */
import * as z from 'zod'
import { type Caller, isOneOf, NODE } from './access.ts'
import { isBefore } from './build-info.ts'
import { BUDGETS, type Kube, KubeError, type Objects, PODS } from './objects.ts'
import { ShellPod } from './workloads/schemas.ts'

const Pod = z.looseObject({
  metadata: z.looseObject({
    name: z.string(),
    namespace: z.string(),
    uid: z.string(),
    deletionTimestamp: z.string().optional(),
    labels: z.record(z.string(), z.string()).default({}),
  }),
  spec: z.looseObject({ nodeName: z.string().default('') }).default({ nodeName: '' }),
  status: z
    .looseObject({
      phase: z.string().default('Pending'),
      conditions: z.array(z.looseObject({ type: z.string(), status: z.string() })).default([]),
    })
    .default({ phase: 'Pending', conditions: [] }),
})
type Pod = z.infer<typeof Pod>

const Budget = z.looseObject({
  metadata: z.looseObject({ name: z.string() }),
  spec: z.looseObject({
    minAvailable: z.int().default(0),
    selector: z.looseObject({ matchLabels: z.record(z.string(), z.string()).default({}) }),
  }),
})

const Eviction = z.looseObject({
  apiVersion: z.string(),
  deleteOptions: z
    .looseObject({
      preconditions: z.looseObject({ uid: z.string().optional() }).optional(),
      dryRun: z.array(z.literal('All')).optional(),
    })
    .optional(),
})

const isReady = ({ metadata, status }: Pod): boolean =>
  metadata.deletionTimestamp === undefined &&
  status.conditions.some(({ type, status }) => type === 'Ready' && status === 'True')

export async function evict(
  objects: Objects,
  caller: Caller,
  namespace: string,
  name: string,
  body: string,
): Promise<object> {
  const { apiVersion, deleteOptions } = Eviction.parse(JSON.parse(body))
  if (apiVersion === 'policy/v1' && isBefore(22)) {
    const message = `no kind "Eviction" is registered for version "policy/v1" in scheme "pkg/api/legacyscheme"`
    throw new KubeError(400, 'BadRequest', message)
  }
  const pod = Pod.parse(await objects.get(PODS, namespace, name))
  if (isOneOf(caller, [NODE]) && caller.user !== `system:node:${pod.spec.nodeName}`) {
    const node = caller.user.replace('system:node:', '')
    throw forbidden(name, `node ${node} can only evict pods with spec.nodeName set to itself`)
  }
  const wanted = deleteOptions?.preconditions?.uid
  if (wanted !== undefined && wanted !== pod.metadata.uid) {
    const message = `Precondition failed: UID in precondition: ${wanted}, UID in object meta: ${pod.metadata.uid}`
    throw new KubeError(409, 'Conflict', `Operation cannot be fulfilled on pods "${name}": ${message}`)
  }
  const counts = !['Succeeded', 'Failed', 'Pending'].includes(pod.status.phase)
  if (counts && pod.metadata.deletionTimestamp === undefined) await checkBudget(objects, pod)
  if (!deleteOptions?.dryRun?.length) await terminatePod(objects, namespace, name)
  return { kind: 'Status', apiVersion: 'v1', metadata: {}, status: 'Success', code: 201 }
}

async function checkBudget(objects: Objects, { metadata: { namespace, name, labels } }: Pod): Promise<void> {
  const matches = (budget: z.infer<typeof Budget>, of: Readonly<Record<string, string>>): boolean =>
    Object.entries(budget.spec.selector.matchLabels).every(([key, value]) => of[key] === value)
  const budgets = (await objects.list(BUDGETS, namespace))
    .map((found) => Budget.parse(found))
    .filter((budget) => matches(budget, labels))
  const [budget, ...others] = budgets
  if (budget === undefined) return
  if (others.length > 0) {
    const message =
      'This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.'
    throw new KubeError(500, 'InternalError', message)
  }
  const pods = (await objects.list(PODS, namespace)).map((found) => Pod.parse(found))
  const healthy = pods.filter((pod) => matches(budget, pod.metadata.labels) && isReady(pod)).length
  if (healthy - 1 >= budget.spec.minAvailable) return
  throw new KubeError(
    429,
    'TooManyRequests',
    `Cannot evict pod as it would violate the pod's disruption budget. (${budget.metadata.name}: ${name})`,
  )
}

/** Marks the pod as terminating, for its kubelet to remove. A pod without a Node is deleted immediately. */
export async function terminatePod(objects: Objects, namespace: string, name: string): Promise<void> {
  const pod = Pod.parse(await objects.get(PODS, namespace, name))
  if (pod.spec.nodeName === '') {
    await objects.delete(PODS, namespace, name)
    return
  }
  const deletionTimestamp = new Date().toISOString()
  // Only a pod with a process needs time to stop.
  const grace = ShellPod.safeParse(pod).success ? { deletionGracePeriodSeconds: 30 } : {}
  await objects.change(PODS, namespace, name, (old) => ({
    ...old,
    metadata: { deletionTimestamp, ...grace, ...old.metadata },
  }))
}

/** Lists the pods of a Node, which are the only pods that its kubelet may list. */
export async function podsOf(objects: Objects, node: string): Promise<Kube[]> {
  return (await objects.list(PODS, '')).filter((found) => Pod.parse(found).spec.nodeName === node)
}

const Taint = z.looseObject({ key: z.string(), effect: z.string() })
const Spec = z.looseObject({ spec: z.looseObject({ taints: z.array(Taint).nullish() }).optional() })
const taintsOf = (node: Kube): z.infer<typeof Taint>[] => Spec.parse(node).spec?.taints ?? []

/** Rejects duplicate taints. A kubelet may change only its own Node, and may not change taints. */
export function checkNodeChange(caller: Caller, name: string, old: Kube, made: Kube): void {
  const taints = taintsOf(made)
  if (new Set(taints.map(({ key, effect }) => `${key}:${effect}`)).size < taints.length)
    throw new KubeError(
      422,
      'Invalid',
      `Node "${name}" is invalid: taints must be unique by key and effect pair`,
    )
  if (!isOneOf(caller, [NODE])) return
  const node = caller.user.replace('system:node:', '')
  if (node !== name) throw forbidden(name, `node "${node}" is not allowed to modify node "${name}"`, 'nodes')
  if (JSON.stringify(taintsOf(old)) !== JSON.stringify(taints))
    throw forbidden(name, `node "${node}" is not allowed to modify taints`, 'nodes')
}

export const forbidden = (name: string, why: string, plural = 'pods'): KubeError =>
  new KubeError(403, 'Forbidden', `${plural} "${name}" is forbidden: ${why}`)
