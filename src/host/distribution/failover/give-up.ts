/**
 * Tells Kubernetes that a machine is lost. It is what Kubernetes' own controllers do minutes later, so they agree,
 * and a kubelet that comes back undoes it all. Each step may be repeated.
 *
 * The controllers may have run on that very machine, and then take a quarter of a minute to move. So muster takes
 * the pods out of their Services itself, and frees the controllers' leases.
 */
import * as z from 'zod'
import type { LostMachine } from '../../../core/plan/orders.ts'
import { nodePath } from '../kubernetes/api.ts'
import {
  listObjects,
  metadataSchema,
  patchObject,
  pathOf,
  type Requests,
  readObject,
} from '../kubernetes/objects.ts'
import { mayMove, podSchema, UNREACHABLE } from './movable-pods.ts'

/** As the node controller writes it. It finds the condition as it would have left it. */
const UNKNOWN = { status: 'Unknown', reason: 'NodeStatusUnknown' }
const MESSAGE = 'muster: most servers reach neither the daemon nor the kubelet of this machine.'

const conditions = z.array(z.looseObject({ type: z.string(), status: z.string() })).default([])
type Condition = z.infer<typeof conditions>[number]

const nodeSchema = z.object({
  metadata: metadataSchema,
  spec: z
    .object({ taints: z.array(z.looseObject({ key: z.string(), effect: z.string() })).default([]) })
    .prefault({}),
  status: z.object({ conditions }).prefault({}),
})

type KubernetesNode = z.infer<typeof nodeSchema>

const isReady = (all: readonly Condition[]): boolean =>
  all.some(({ type, status }) => type === 'Ready' && status === 'True')

const withReady = (all: readonly Condition[], change: object): Condition[] =>
  all.map((one) =>
    one.type === 'Ready'
      ? {
          ...one,
          ...change,
          message: MESSAGE,
          lastTransitionTime: `${new Date().toISOString().slice(0, 19)}Z`,
        }
      : one,
  )

/** @param isAgain Kubernetes has been told. If the Node is ready nevertheless, its kubelet lives, and is right. */
export async function giveUp(api: Requests, machine: LostMachine, isAgain: boolean): Promise<void> {
  const node = await readObject(api, nodePath(machine.name), nodeSchema)
  if (isAgain && node !== null && isReady(node.status.conditions)) return
  // A controller of k0s may have no Node.
  await all([freeLeases(api, machine), ...(node === null ? [] : [emptyNode(api, node, isAgain)])])
}

/** Like Promise.all, but nothing goes on behind the caller's back after a failure. */
async function all(steps: readonly Promise<unknown>[]): Promise<void> {
  await Promise.allSettled(steps)
  await Promise.all(steps)
}

async function emptyNode(api: Requests, node: KubernetesNode, isAgain: boolean): Promise<void> {
  const { name } = node.metadata
  await markNode(api, node)
  const own = encodeURIComponent(`spec.nodeName=${name}`)
  const pods = await listObjects(api, `/api/v1/pods?fieldSelector=${own}`, podSchema)
  const ready = pods.filter(({ status }) => isReady(status.conditions))
  // The pods come first: from a pod that is ready, the controller would put its endpoint back.
  await all(
    ready.map((pod) =>
      patchObject(api, `${pathOf('/api/v1', 'pods', pod.metadata)}/status`, pod, {
        status: { conditions: withReady(pod.status.conditions, { status: 'False' }) },
      }),
    ),
  )
  const moving = pods.filter(mayMove)
  await all([
    ...(isAgain && ready.length === 0 ? [] : [leaveServices(api, name)]),
    all(
      moving.map((pod) =>
        api.request('DELETE', pathOf('/api/v1', 'pods', pod.metadata), {
          preconditions: { uid: pod.metadata.uid },
        }),
      ),
    ),
  ])
}

async function markNode(api: Requests, found: KubernetesNode): Promise<void> {
  const path = nodePath(found.metadata.name)
  let node = found
  if (isReady(node.status.conditions)) {
    const status = { conditions: withReady(node.status.conditions, UNKNOWN) }
    node = nodeSchema.parse(await patchObject(api, `${path}/status`, node, { status }))
  }
  // The scheduler looks only at taints. Evicting by taints is left to Kubernetes, with each pod's toleration.
  const { taints } = node.spec
  const isUnknown = node.status.conditions.some(
    ({ type, status }) => type === 'Ready' && status === 'Unknown',
  )
  if (!isUnknown || taints.some(({ key, effect }) => key === UNREACHABLE && effect === 'NoSchedule')) return
  await patchObject(api, path, node, {
    spec: { taints: [...taints, { key: UNREACHABLE, effect: 'NoSchedule' }] },
  })
}

const SLICES = '/apis/discovery.k8s.io/v1'

const sliceSchema = z.object({
  metadata: metadataSchema,
  endpoints: z
    .array(
      z.looseObject({
        nodeName: z.string().optional(),
        conditions: z.looseObject({ serving: z.boolean().optional() }).prefault({}),
      }),
    )
    .nullish(),
})

async function leaveServices(api: Requests, node: string): Promise<void> {
  // People's own slices, and those of other controllers, are theirs.
  const managed = encodeURIComponent('endpointslice.kubernetes.io/managed-by=endpointslice-controller.k8s.io')
  const slices = await listObjects(api, `${SLICES}/endpointslices?labelSelector=${managed}`, sliceSchema)
  await all(
    slices.map(async (slice) => {
      const before = slice.endpoints ?? []
      // With `publishNotReadyAddresses` an endpoint stays ready, but is no longer serving.
      const isDue = (one: (typeof before)[number]): boolean =>
        one.nodeName === node && one.conditions.serving !== false
      if (!before.some(isDue)) return
      const endpoints = before.map((one) =>
        isDue(one) ? { ...one, conditions: { ...one.conditions, ready: false, serving: false } } : one,
      )
      await patchObject(api, pathOf(SLICES, 'endpointslices', slice.metadata), slice, { endpoints })
    }),
  )
}

const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases'
const CONTROLLERS = ['kube-controller-manager', 'kube-scheduler']

const leaseSchema = z.object({
  metadata: metadataSchema,
  spec: z.object({ holderIdentity: z.string().nullish() }).prefault({}),
})

/**
 * Another server takes a lease without a holder at its next try. A holder that lives would end its whole k3s, so
 * the name must be beyond doubt. It is the host name and a random part: `rack-1_5c2f…`.
 */
async function freeLeases(api: Requests, { hostName }: LostMachine): Promise<void> {
  if (hostName === null) return
  await all(
    CONTROLLERS.map(async (name) => {
      const lease = await readObject(api, `${LEASES}/${name}`, leaseSchema)
      const holder = /^([^._]+)(?:\.[^_]*)?_[^_]+$/.exec(lease?.spec.holderIdentity ?? '')?.[1]?.toLowerCase()
      if (lease !== null && holder === hostName)
        await patchObject(api, `${LEASES}/${name}`, lease, { spec: { holderIdentity: '' } })
    }),
  )
}
