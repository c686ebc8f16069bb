/**
 * Moves the pods whose data Longhorn has on other machines, too. Longhorn frees a volume when Kubernetes calls its Node
 * not ready and the pod is being deleted, which Kubernetes alone begins five minutes later. An earlier deletion would
 * gain nothing, and end a pod whose cable is about to be back.
 */

import type { Requests } from '../kubernetes/objects.ts'
import { claimsOf, deletePod } from '../kubernetes/pods.ts'
import type { ReadReplicatedVolumes } from '../kubernetes/replicated-volumes.ts'
import type { Pod } from '../kubernetes/schemas.ts'
import { mayMoveWithClaims } from './movable-pods.ts'

export async function moveReplicatedPods(
  api: Requests,
  machine: string,
  pods: readonly Pod[],
  readVolumes: ReadReplicatedVolumes,
): Promise<void> {
  const candidates = pods.filter((pod) => claimsOf(pod).length > 0 && mayMoveWithClaims(pod))
  if (candidates.length === 0) return
  const elsewhere = (await readVolumes(api)).filter(({ good }) => good.some((name) => name !== machine))
  const claims = new Set(elsewhere.map(({ claim }) => claim))
  // With 0 the pod would be gone before Longhorn has seen it.
  for (const pod of candidates.filter((one) => claimsOf(one).every((claim) => claims.has(claim))))
    await deletePod(api, pod.metadata, { gracePeriodSeconds: 1 })
}
