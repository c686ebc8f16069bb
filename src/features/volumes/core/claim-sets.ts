/** Finds the claims that share pods. muster backs up, restores, moves and fails over such a *set* as one unit. */

import type { LocalVolume } from './record.ts'

export type VolumeSet = readonly [LocalVolume, ...LocalVolume[]]

/**
 * Returns the volumes that share pods with `volume`, directly or through other volumes, in the order of `volumes`.
 * @param pods the pods and pod templates, each with its claims
 */
export function findClaimSet(
  volume: LocalVolume,
  volumes: readonly LocalVolume[],
  pods: readonly { readonly claims: readonly string[] }[],
): VolumeSet {
  const localClaims = new Set(volumes.map(({ claim }) => claim))

  // The loop also visits the claims that it adds.
  const claims = new Set([volume.claim])
  for (const claim of claims) {
    const sharedClaims = pods.flatMap((pod) => (pod.claims.includes(claim) ? pod.claims : []))
    for (const sharedClaim of sharedClaims) if (localClaims.has(sharedClaim)) claims.add(sharedClaim)
  }

  const [first = volume, ...others] = volumes.filter(({ claim }) => claims.has(claim))
  return [first, ...others]
}
