/** Reads EndpointSlices, and marks the endpoints on a failed machine as not ready. */
import * as z from 'zod'
import type { ServiceEndpoint } from '../../../core/failover/stalled-pods.ts'
import { type ApiRequester, listObjects, namespacedObjectPath, patchObject } from '../kubernetes/objects.ts'
import { listSchema, metadataSchema } from '../kubernetes/schemas.ts'

const DISCOVERY_API = '/apis/discovery.k8s.io/v1'

const optionalBoolean = z.boolean().optional()
const endpointSchema = z.looseObject({
  nodeName: z.string().optional(),
  targetRef: z.looseObject({ uid: z.string().optional() }).optional(),
  conditions: z.looseObject({ serving: optionalBoolean, terminating: optionalBoolean }).prefault({}),
})
type Endpoint = z.infer<typeof endpointSchema>

const sliceSchema = z.object({ metadata: metadataSchema, endpoints: listSchema(endpointSchema) })
type Slice = z.infer<typeof sliceSchema>

export function readEndpointSlices(api: ApiRequester): Promise<Slice[]> {
  // Leave EndpointSlices alone if users or other controllers manage them.
  const labelSelector = 'endpointslice.kubernetes.io/managed-by=endpointslice-controller.k8s.io'
  return listObjects(api, `${DISCOVERY_API}/endpointslices`, sliceSchema, { labelSelector })
}

/** Whether an endpoint can take requests. `ready` is unsuitable: `publishNotReadyAddresses` makes it always true. */
const isServing = ({ conditions }: Endpoint): boolean => conditions.serving !== false

const serviceOf = ({ metadata }: Slice): string =>
  `${metadata.namespace}/${metadata.labels['kubernetes.io/service-name']}`

export const serviceEndpointsOf = (slices: readonly Slice[]): ServiceEndpoint[] =>
  slices.flatMap((slice) =>
    slice.endpoints.map((endpoint) => ({
      service: serviceOf(slice),
      node: endpoint.nodeName ?? '',
      podUid: endpoint.targetRef?.uid ?? '',
      isServing: isServing(endpoint) && !endpoint.conditions.terminating,
    })),
  )

/** Returns the UIDs of the node's pods whose Services have no serving endpoint on any other node. */
export function lastServingPodsOn(node: string, slices: readonly Slice[]): Set<string> {
  const isServingElsewhere = (endpoint: Endpoint): boolean =>
    endpoint.nodeName !== node && isServing(endpoint) && !endpoint.conditions.terminating

  const coveredServices = new Set(
    slices.filter(({ endpoints }) => endpoints.some(isServingElsewhere)).map(serviceOf),
  )

  const listPodUids = (selectedSlices: readonly Slice[]): string[] =>
    selectedSlices
      .flatMap(({ endpoints }) => endpoints)
      .flatMap((endpoint) => (endpoint.nodeName === node && endpoint.targetRef?.uid) || [])

  const dispensablePods = new Set(
    listPodUids(slices.filter((slice) => coveredServices.has(serviceOf(slice)))),
  )
  return new Set(listPodUids(slices).filter((uid) => !dispensablePods.has(uid)))
}

/** Marks the node's endpoints in the slice as not ready, except for the pods whose UIDs are in `sparedPods`. */
export async function disableEndpoints(
  api: ApiRequester,
  slice: Slice,
  node: string,
  sparedPods: ReadonlySet<string>,
): Promise<void> {
  const shouldDisable = (endpoint: Endpoint): boolean =>
    endpoint.nodeName === node && isServing(endpoint) && !sparedPods.has(endpoint.targetRef?.uid ?? '')

  if (!slice.endpoints.some(shouldDisable)) return
  const endpoints = slice.endpoints.map((endpoint) =>
    shouldDisable(endpoint)
      ? { ...endpoint, conditions: { ...endpoint.conditions, ready: false, serving: false } }
      : endpoint,
  )
  await patchObject(api, namespacedObjectPath(DISCOVERY_API, 'endpointslices', slice.metadata), slice, {
    endpoints,
  })
}
