/** Groups the claims that must fail over together, and finds the machines on which their pods may run. */
import { compareText } from '../../../core/base/ids.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { fullImageName } from '../../../core/status/apps/images.ts'
import type { PodImage } from '../../../core/status/apps/workloads.ts'
import { FAILOVER_ANNOTATION } from './policy.ts'
import type { LocalVolume, Reason } from './record.ts'
import { type SchedulingNode, type SchedulingPod, schedulingObstacle } from './scheduling.ts'

export interface FailoverGroup {
  /** The annotated claims that share pods, directly or through other claims, sorted by claim. */
  readonly volumes: readonly LocalVolume[]
  readonly machine: string
  /** The other Nodes on which all of the group's pods may run now, best first. Empty if there is an obstacle. */
  readonly candidates: readonly string[]
  /** Why a failover could not work. */
  readonly obstacle: Reason | null
  /** False if no pod uses the claims now. The grouping then relies on the pod templates of workloads. */
  readonly hasPods: boolean
  /** Whether a pod that is neither terminating nor finished is scheduled on `machine`. */
  readonly hasRunningPod: boolean
  /** Whether the Node of `machine` is unschedulable. */
  readonly isCordoned: boolean
  readonly images: readonly string[]
}

/** An unfinished pod, or the pod template of a workload. */
export interface GroupPod extends SchedulingPod {
  readonly state: 'active' | 'terminating' | 'template'
  /** Names the pod or workload in messages, as in "the pod default/till-0". */
  readonly description: string
  /** The pod's claims, as `namespace/name`. */
  readonly claims: readonly string[]
  readonly images: readonly PodImage[]
  /** Why the pod cannot fail over to any machine. The message continues `description`. */
  readonly obstacle: Reason | null
}

export interface GroupNode extends SchedulingNode {
  readonly architecture: string | null
  /** The full names of the images that the kubelet reports. */
  readonly images: ReadonlySet<string>
}

export function findFailoverGroups(
  volumes: readonly LocalVolume[],
  pods: readonly GroupPod[],
  nodes: readonly GroupNode[],
): FailoverGroup[] {
  const nodesByName = new Map(nodes.map((node) => [node.name, node]))

  return groupBySharedPods(volumes, pods).map((members) => {
    const { machine } = members[0]
    const users = pods.filter((pod) => members.some(({ claim }) => pod.claims.includes(claim)))
    const movingPods = selectMovingPods(users)
    const images = movingPods.flatMap((pod) => pod.images)

    const { candidates, obstacle } =
      withoutCandidates(findObstacle(members, movingPods, users, volumes)) ??
      findCandidates(
        machine,
        movingPods,
        nodesByName,
        pods.filter((pod) => pod.machine !== null && !users.includes(pod)),
      )

    return {
      volumes: members,
      machine,
      candidates,
      obstacle,
      hasPods: users.some(({ state }) => state !== 'template'),
      hasRunningPod: users.some((pod) => pod.state === 'active' && pod.machine === machine),
      isCordoned: nodesByName.get(machine)?.isCordoned ?? false,
      images: [...new Set(images.map(({ name }) => name))],
    }
  })
}

type Members = readonly [LocalVolume, ...LocalVolume[]]
type Choice = Pick<FailoverGroup, 'candidates' | 'obstacle'>

const withoutCandidates = (obstacle: Reason | null): Choice | null => obstacle && { candidates: [], obstacle }

function groupBySharedPods(volumes: readonly LocalVolume[], pods: readonly GroupPod[]): Members[] {
  const annotated = volumes
    .filter(({ policy }) => policy.hasFailover)
    .sort((a, b) => compareText(a.claim, b.claim))
  const ungrouped = new Set(annotated.map(({ claim }) => claim))

  const groups: Members[] = []
  for (const first of annotated) {
    if (!ungrouped.delete(first.claim)) continue

    // The loop also visits the claims that it adds.
    const claims = new Set([first.claim])
    for (const claim of claims) {
      const sharedClaims = pods.flatMap((pod) => (pod.claims.includes(claim) ? pod.claims : []))
      for (const sharedClaim of sharedClaims) if (ungrouped.delete(sharedClaim)) claims.add(sharedClaim)
    }
    groups.push([first, ...annotated.filter((volume) => volume !== first && claims.has(volume.claim))])
  }
  return groups
}

/**
 * Returns the pods that a standby must have room for. A terminating pod stands in for its replacement until that
 * exists, and a template counts only for claims without any pod.
 */
function selectMovingPods(users: readonly GroupPod[]): GroupPod[] {
  const selected: GroupPod[] = []
  for (const state of ['active', 'terminating', 'template']) {
    const covered = new Set(selected.flatMap(({ claims }) => claims))
    selected.push(
      ...users.filter((pod) => pod.state === state && pod.claims.some((claim) => !covered.has(claim))),
    )
  }
  return selected
}

function findObstacle(
  members: Members,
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

function findCandidates(
  machine: string,
  pods: readonly GroupPod[],
  nodes: ReadonlyMap<string, GroupNode>,
  otherPods: readonly GroupPod[],
): Choice {
  const architecture = nodes.get(machine)?.architecture ?? null
  const missingImages = (node: GroupNode): PodImage[] =>
    pods.flatMap(({ images }) => images).filter(({ name }) => !node.images.has(fullImageName(name)))

  const obstacleOn = (node: GroupNode): string | null => {
    // Neither the images nor the files of a database need to work on another architecture.
    if (architecture !== null && node.architecture !== architecture) return 'has another CPU architecture'

    const unavailable = missingImages(node).find(({ policy }) => policy === 'Never')
    return (
      schedulingObstacle(pods, node, { nodes, pods: otherPods }) ??
      (unavailable === undefined ? null : `lacks the image ${unavailable.name}`)
    )
  }

  const verdicts = [...nodes.values()]
    .filter(({ name }) => name !== machine)
    .map((node) => ({
      name: node.name,
      obstacle: obstacleOn(node),
      missingCount: missingImages(node).length,
    }))
    .sort((a, b) => a.missingCount - b.missingCount || compareText(a.name, b.name))

  const candidates = verdicts.flatMap(({ name, obstacle }) => (obstacle === null ? name : []))
  if (candidates.length > 0) return { candidates, obstacle: null }

  const reasons = joinNames(verdicts.map(({ name, obstacle }) => `${name} ${obstacle}`))
  return {
    candidates,
    obstacle: {
      message: `no other machine can run its pods${reasons && `: ${reasons}`}`.slice(0, 1_000),
      hint: 'add or repair a machine, or change the requirements of the pods',
    },
  }
}
