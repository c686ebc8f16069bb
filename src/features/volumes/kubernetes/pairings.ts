/** Stores all pairings in one ConfigMap, so that compare-and-swap keeps a claim from having two of them. */

import * as z from 'zod'
import { type ApiRequester, patchObject, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { metadataSchema, stringMap } from '../../../host/distribution/kubernetes/schemas.ts'
import { type Pairing, pairingSchema } from '../core/pairing.ts'
import { CONFIG_MAPS } from './records.ts'

const NAME = 'muster-pairings'
const configMapSchema = z.object({ metadata: metadataSchema, data: stringMap })

export interface StoredPairings {
  readonly pairings: readonly Pairing[]
  /** The ConfigMap's resource version, or null if the ConfigMap does not exist. */
  readonly version: string | null
}

/** Throws if the ConfigMap is unreadable, because a primary takes a missing pairing as permission to write. */
export async function readPairings(api: ApiRequester): Promise<StoredPairings> {
  const configMap = await readObject(api, `${CONFIG_MAPS}/${NAME}`, configMapSchema)
  if (configMap === null) return { pairings: [], version: null }

  const pairings = z.array(pairingSchema).parse(JSON.parse(configMap.data.pairings ?? ''))
  return { pairings, version: configMap.metadata.resourceVersion ?? '' }
}

/** Replaces the pairings, unless they have changed since `version` was read. */
export async function writePairings(
  api: ApiRequester,
  version: string | null,
  pairings: readonly Pairing[],
): Promise<void> {
  const data = { pairings: JSON.stringify(pairings) }
  if (version === null) await api.request('POST', CONFIG_MAPS, { metadata: { name: NAME }, data })
  else await patchObject(api, `${CONFIG_MAPS}/${NAME}`, { metadata: { resourceVersion: version } }, { data })
}
