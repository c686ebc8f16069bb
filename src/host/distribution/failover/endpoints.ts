/** Reads EndpointSlices, and marks the endpoints on a failed machine as not ready. */
import * as z from 'zod'
import { listObjects, patchObject, pathOf, type Requests } from '../kubernetes/objects.ts'
import { listOf, metadataSchema } from '../kubernetes/schemas.ts'

const SLICES = '/apis/discovery.k8s.io/v1'

const flag = z.boolean().optional()
const endpointSchema = z.looseObject({
  nodeName: z.string().optional(),
  targetRef: z.looseObject({ uid: z.string().optional() }).optional(),
  conditions: z.looseObject({ serving: flag, terminating: flag }).prefault({}),
})
type Endpoint = z.infer<typeof endpointSchema>

const sliceSchema = z.object({ metadata: metadataSchema, endpoints: listOf(endpointSchema) })
type Slice = z.infer<typeof sliceSchema>

export function readSlices(api: Requests): Promise<Slice[]> {
  // Leave EndpointSlices alone if users or other controllers manage them.
  const labelSelector = 'endpointslice.kubernetes.io/managed-by=endpointslice-controller.k8s.io'
  return listObjects(api, `${SLICES}/endpointslices`, sliceSchema, { labelSelector })
}

/** Whether an endpoint can take requests. `ready` is unsuitable: `publishNotReadyAddresses` makes it always true. */
const isServing = ({ conditions }: Endpoint): boolean => conditions.serving !== false

/** Returns the UIDs of the node's pods whose Services have no serving endpoint on any other node. */
export function lastPodsOn(node: string, slices: readonly Slice[]): Set<string> {
  const serviceOf = ({ metadata }: Slice): string =>
    `${metadata.namespace}/${metadata.labels['kubernetes.io/service-name']}`

  const isOther = (one: Endpoint): boolean =>
    one.nodeName !== node && isServing(one) && !one.conditions.terminating

  const covered = new Set(slices.filter(({ endpoints }) => endpoints.some(isOther)).map(serviceOf))

  const podsIn = (some: readonly Slice[]): string[] =>
    some
      .flatMap(({ endpoints }) => endpoints)
      .flatMap((one) => (one.nodeName === node && one.targetRef?.uid) || [])

  const dispensable = new Set(podsIn(slices.filter((slice) => covered.has(serviceOf(slice)))))
  return new Set(podsIn(slices).filter((uid) => !dispensable.has(uid)))
}

/** Marks the node's endpoints in the slice as not ready, except for the pods whose UIDs are in `spared`. */
export async function disableEndpoints(
  api: Requests,
  slice: Slice,
  node: string,
  spared: ReadonlySet<string>,
): Promise<void> {
  const isDue = (one: Endpoint): boolean =>
    one.nodeName === node && isServing(one) && !spared.has(one.targetRef?.uid ?? '')

  if (!slice.endpoints.some(isDue)) return
  const endpoints = slice.endpoints.map((one) =>
    isDue(one) ? { ...one, conditions: { ...one.conditions, ready: false, serving: false } } : one,
  )
  await patchObject(api, pathOf(SLICES, 'endpointslices', slice.metadata), slice, { endpoints })
}
