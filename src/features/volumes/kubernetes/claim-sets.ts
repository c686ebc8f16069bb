/** Reads which claims share pods. */

import type { ApiRequester } from '../../../host/distribution/kubernetes/objects.ts'
import { findClaimSet, type VolumeSet } from '../core/claim-sets.ts'
import type { LocalVolume } from '../core/record.ts'
import { readPods, readTemplates } from './failover-groups.ts'

/** Returns the set of `volume`, sorted like `volumes`. Pod templates count too, because an app may be stopped. */
export async function readClaimSet(
  api: ApiRequester,
  volume: LocalVolume,
  volumes: readonly LocalVolume[],
): Promise<VolumeSet> {
  const [namespace] = volume.claim.split('/')
  const claims = volumes.flatMap(({ claim }) => (claim.startsWith(`${namespace}/`) ? claim : []))
  if (claims.length === 1) return [volume]

  const users = await Promise.all([readPods(api, namespace), readTemplates(api, claims)])
  return findClaimSet(volume, volumes, users.flat())
}
