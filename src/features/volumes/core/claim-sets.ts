/** Finds the claims that share pods. muster backs up, restores, moves and fails over such a *set* as one unit. */

import { awaitsRecovery, type ClusterView, type LocalVolume, type StoredVolumeRequest } from './record.ts'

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

  return subsetWith(volume, volumes, ({ claim }) => claims.has(claim))
}

/** Returns the volumes that pass the test, and `volume` in any case. */
export function subsetWith(
  volume: LocalVolume,
  volumes: readonly LocalVolume[],
  test: (other: LocalVolume) => boolean,
): VolumeSet {
  const [first = volume, ...others] = volumes.filter((other) => other.name === volume.name || test(other))
  return [first, ...others]
}

/** Returns the volumes of a set that are backed up together with `volume`. */
export const backupSetOf = (volume: LocalVolume, set: VolumeSet, view: ClusterView): VolumeSet =>
  subsetWith(
    volume,
    set,
    (other) =>
      other.machine === volume.machine && other.policy.method !== null && !awaitsRecovery(other, view),
  )

/**
 * Returns the groups of claims that belong together although no pod shows it now: those of a running restore or move,
 * and unused claims that were last backed up together. A deleted app has no pods, and an operator's app no template.
 */
export function rememberedSets(
  volumes: readonly LocalVolume[],
  pods: readonly { readonly claims: readonly string[] }[],
): { readonly claims: readonly string[] }[] {
  const usedClaims = new Set(pods.flatMap(({ claims }) => claims))
  const unused = volumes.filter(({ claim }) => !usedClaims.has(claim))
  const remembers = ({ record }: LocalVolume, { claim }: LocalVolume): boolean =>
    record?.backedUpWith?.includes(claim) === true

  return [
    ...volumes.flatMap(({ record }) => (record?.order?.kind === 'save' ? [] : (record?.order?.set ?? []))),
    ...unused.map((volume) => ({
      claims: unused.flatMap((other) =>
        remembers(volume, other) && remembers(other, volume) ? other.claim : [],
      ),
    })),
  ]
}

/** Identifies a job in all its records, even if muster 0.10.0 has dropped `set` from one of a restore or move. */
export const jobIdOf = (order: StoredVolumeRequest | null | undefined): string | undefined =>
  order?.set?.id ?? order?.id

/** Returns the volumes that still have the job of `volume`. The first one's record is the job's commit point. */
export function volumesOfJob(volume: LocalVolume, volumes: readonly LocalVolume[]): VolumeSet {
  const id = jobIdOf(volume.record?.order)
  return subsetWith(volume, volumes, ({ record }) => id !== undefined && jobIdOf(record?.order) === id)
}

/** Whether a claim of the job has not been given it yet, or has lost it without completing it. */
export const lacksVolume = (order: StoredVolumeRequest, volumes: readonly LocalVolume[]): boolean =>
  (order.set?.claims ?? []).some(
    (claim) =>
      !volumes.some(
        ({ claim: own, record }) =>
          own === claim &&
          (jobIdOf(record?.order) === jobIdOf(order) ||
            (record?.outcome?.id === order.id && record.outcome.ok)),
      ),
  )

/** Whether a job gives a volume another directory. A volume of the set that keeps its own is only stopped and started. */
export const getsDirectory = (
  { machine }: LocalVolume,
  { to, snapshot, source }: StoredVolumeRequest,
): boolean => to !== machine || snapshot !== null || source !== undefined

/** Whether a restore may have replaced this volume's data on its own machine, but not that of the rest of its set. */
export const mayBeHalfRestored = (
  volume: LocalVolume,
  order: StoredVolumeRequest | null | undefined,
): boolean =>
  order != null &&
  (order.isOneWay === true ||
    (order.set !== undefined &&
      order.step === 'swap' &&
      order.to === volume.machine &&
      getsDirectory(volume, order)))
