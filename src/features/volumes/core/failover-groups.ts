/** Groups the claims that must fail over together, and finds what keeps their pods from starting elsewhere by themselves. */

import { findClaimSet, type VolumeSet } from './claim-sets.ts'
import { type GroupNode, type GroupPod, selectMovingPods, usersOf } from './pods.ts'
import { FAILOVER_ANNOTATION } from './policy.ts'
import type { LocalVolume, Reason } from './record.ts'

export interface FailoverGroup {
  /** The annotated claims that share pods, directly or through other claims. */
  readonly volumes: readonly LocalVolume[]
  readonly machine: string
  /** Why a failover could not work on any machine. */
  readonly obstacle: Reason | null
  /** False if no pod uses the claims now. The grouping then relies on the pod templates of workloads. */
  readonly hasPods: boolean
  /** Whether a pod that is neither terminating nor finished is scheduled on `machine`. */
  readonly hasRunningPod: boolean
  /** Whether the Node of `machine` is unschedulable. */
  readonly isCordoned: boolean
}

export function findFailoverGroups(
  volumes: readonly LocalVolume[],
  pods: readonly GroupPod[],
  nodes: readonly GroupNode[],
): FailoverGroup[] {
  const annotated = volumes.filter(({ policy }) => policy.hasFailover)
  const groups: FailoverGroup[] = []

  for (const volume of annotated) {
    if (groups.some((group) => group.volumes.includes(volume))) continue
    const members = findClaimSet(volume, annotated, pods)
    const { machine } = members[0]
    const users = usersOf(members, pods)
    groups.push({
      volumes: members,
      machine,
      obstacle: findObstacle(members, selectMovingPods(users), users, volumes),
      hasPods: users.some(({ state }) => state !== 'template'),
      hasRunningPod: users.some((pod) => pod.state === 'active' && pod.machine === machine),
      isCordoned: nodes.some(({ name, isCordoned }) => name === machine && isCordoned),
    })
  }
  return groups
}

function findObstacle(
  members: VolumeSet,
  movingPods: readonly GroupPod[],
  users: readonly GroupPod[],
  volumes: readonly LocalVolume[],
): Reason | null {
  const stray = members.find(({ machine }) => machine !== members[0].machine)
  if (stray !== undefined) {
    return {
      message: `${members[0].claim} and ${stray.claim} share a pod, but are on different machines`,
      hint: `move one of them with \`muster volume move ${stray.claim} --to ${members[0].machine}\``,
    }
  }

  // A template's obstacle also applies to the pods that it creates after a failover.
  for (const { description, obstacle } of users) {
    if (obstacle !== null) return { ...obstacle, message: `${description} ${obstacle.message}` }
  }

  for (const { description, claims } of movingPods) {
    const otherClaim = claims.find((claim) => members.every((member) => member.claim !== claim))
    if (otherClaim === undefined) continue

    return volumes.some(({ claim }) => claim === otherClaim)
      ? {
          message: `${description} also uses ${otherClaim}, which does not fail over`,
          hint: `annotate that claim with ${FAILOVER_ANNOTATION}=true, too`,
        }
      : {
          message: `${description} also uses ${otherClaim}, which is not a local volume`,
          hint: 'muster cannot tell whether another machine can mount that claim. Give the pod only local volumes',
        }
  }
  return null
}
