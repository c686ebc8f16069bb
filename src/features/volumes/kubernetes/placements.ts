/** Stores each claim's placement in a ConfigMap. */

import { createHash } from 'node:crypto'
import * as z from 'zod'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import {
  type ApiRequester,
  listObjects,
  patchObject,
  readObject,
} from '../../../host/distribution/kubernetes/objects.ts'
import { metadataSchema, stringMap } from '../../../host/distribution/kubernetes/schemas.ts'
import { type Placement, placementSchema, type StoredPlacement } from '../core/placement.ts'
import { CONFIG_MAPS } from './records.ts'

const LABEL = 'muster.dev/placement'

export interface PlacementObject extends StoredPlacement {
  /** The ConfigMap's resource version, or null if the ConfigMap does not exist. */
  readonly version: string | null
}
export const NO_PLACEMENT: PlacementObject = { placement: null, isRepairing: false, version: null }

const nameOf = (claim: string): string =>
  `muster-placement-${createHash('sha256').update(claim).digest('hex').slice(0, 16)}`

const pathOf = (claim: string): string => `${CONFIG_MAPS}/${nameOf(claim)}`

const configMapSchema = z.object({ metadata: metadataSchema, data: stringMap })

/** Another cluster's placement, which a recovery has brought along, says nothing about this cluster's disks. */
function toPlacementObject(
  { metadata, data }: z.infer<typeof configMapSchema>,
  cluster: string,
): PlacementObject {
  const placement = placementSchema.safeParse(jsonOrNull(data.placement ?? '')).data
  const version = metadata.resourceVersion ?? ''
  return placement?.cluster === cluster
    ? { placement, isRepairing: Boolean(data.repair), version }
    : { ...NO_PLACEMENT, version }
}

/** Returns the stored placements by claim. */
export async function readPlacements(
  api: ApiRequester,
  cluster: string,
): Promise<Map<string, PlacementObject>> {
  const configMaps = await listObjects(api, CONFIG_MAPS, configMapSchema, { labelSelector: LABEL })
  return new Map(
    configMaps.flatMap((configMap) =>
      configMap.data.claim === undefined
        ? []
        : [[configMap.data.claim, toPlacementObject(configMap, cluster)]],
    ),
  )
}

export async function readPlacement(
  api: ApiRequester,
  cluster: string,
  claim: string,
): Promise<PlacementObject> {
  const configMap = await readObject(api, pathOf(claim), configMapSchema)
  return configMap === null ? NO_PLACEMENT : toPlacementObject(configMap, cluster)
}

/** Writes a placement by compare-and-swap, and returns the ConfigMap's new version. */
export async function writePlacement(
  api: ApiRequester,
  version: string | null,
  placement: Placement,
  { isRepairing = false } = {},
): Promise<string> {
  const { claim } = placement
  // `repair` differs in each write, because Kubernetes keeps the version if a write changes nothing.
  const data = { claim, placement: JSON.stringify(placement), repair: isRepairing ? `after ${version}` : '' }
  const metadata = { name: nameOf(claim), labels: { [LABEL]: 'true' } }
  const written =
    version === null
      ? jsonOrNull(await api.request('POST', CONFIG_MAPS, { metadata, data }))
      : await patchObject(api, pathOf(claim), { metadata: { resourceVersion: version } }, { data })
  return configMapSchema.parse(written).metadata.resourceVersion ?? ''
}

export async function deletePlacement(
  api: ApiRequester,
  version: string | null,
  claim: string,
): Promise<void> {
  await api.request('DELETE', pathOf(claim), { preconditions: { resourceVersion: version } })
}
