/** Reads which claims share pods. */

import type { ApiRequester } from '../../../host/distribution/kubernetes/objects.ts'
import { findClaimSet, rememberedSets, type VolumeSet } from '../core/claim-sets.ts'
import type { LocalVolume } from '../core/record.ts'
import { readPods, readTemplates } from './failover-groups.ts'
import { isReservedVolume } from './inventory.ts'

/** Returns the set of `volume`, sorted like `volumes`. Pod templates count too, because an app may be stopped. */
export async function readClaimSet(
  api: ApiRequester,
  volume: LocalVolume,
  volumes: readonly LocalVolume[],
): Promise<VolumeSet> {
  const [namespace] = volume.claim.split('/')
  // A reserved volume has no claim yet. Filling it must not set back the claims that exist.
  const candidates = volumes.filter(
    ({ claim, object }) => claim.startsWith(`${namespace}/`) && !isReservedVolume(object),
  )
  if (candidates.length === 1 || isReservedVolume(volume.object)) return [volume]

  const claims = candidates.map(({ claim }) => claim)
  const users = (await Promise.all([readPods(api, namespace), readTemplates(api, claims)])).flat()
  return findClaimSet(volume, candidates, [...users, ...rememberedSets(candidates, users)])
}
