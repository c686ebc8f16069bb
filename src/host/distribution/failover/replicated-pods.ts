/**
 * Fails over pods whose Longhorn volumes have a healthy replica on another machine. Longhorn releases a volume once the
 * Node is NotReady and the pod is terminating; Kubernetes alone would delete the pod five minutes later. Deleting the
 * pod before the Node is NotReady would gain nothing, and could kill it during a brief network outage.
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
  // Use a grace period of 1 s instead of 0, because Longhorn releases a pod's volume only if it sees the pod in the
  // Terminating state.
  for (const pod of candidates.filter((one) => claimsOf(one).every((claim) => claims.has(claim))))
    await deletePod(api, pod.metadata, { gracePeriodSeconds: 1 })
}
