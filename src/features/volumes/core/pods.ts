/** Describes the pods that use volumes, and the Nodes on which they could run. */

import { fullImageName } from '../../../core/status/apps/images.ts'
import type { PodImage } from '../../../core/status/apps/workloads.ts'
import type { LocalVolume, Reason } from './record.ts'
import type { SchedulingNode, SchedulingPod } from './scheduling.ts'

/** An unfinished pod, or the pod template of a workload. */
export interface GroupPod extends SchedulingPod {
  readonly state: 'active' | 'terminating' | 'template'
  /** Names the pod or workload in messages, as in "the pod default/till-0". */
  readonly description: string
  /** The pod's claims, as `namespace/name`. */
  readonly claims: readonly string[]
  readonly images: readonly PodImage[]
  /** The devices and other paths that the pod's machine must have. */
  readonly hostPaths: readonly string[]
  /** Why the pod cannot fail over to any machine. The message continues `description`. */
  readonly obstacle: Reason | null
}

export interface GroupNode extends SchedulingNode {
  readonly architecture: string | null
  /** The full names of the images that the kubelet reports. */
  readonly images: ReadonlySet<string>
}

export const usersOf = (volumes: readonly LocalVolume[], pods: readonly GroupPod[]): GroupPod[] =>
  pods.filter(({ claims }) => volumes.some(({ claim }) => claims.includes(claim)))

export const missingImages = (pods: readonly GroupPod[], node: GroupNode): PodImage[] =>
  pods.flatMap(({ images }) => images).filter(({ name }) => !node.images.has(fullImageName(name)))

/**
 * Returns the pods that a target must have room for. A terminating pod stands in for its replacement until that
 * exists, and a template counts only for claims without any pod.
 */
export function selectMovingPods(users: readonly GroupPod[]): GroupPod[] {
  const selected: GroupPod[] = []
  for (const state of ['active', 'terminating', 'template']) {
    const covered = new Set(selected.flatMap(({ claims }) => claims))
    selected.push(
      ...users.filter((pod) => pod.state === state && pod.claims.some((claim) => !covered.has(claim))),
    )
  }
  return selected
}
