/**
 * Defines and indexes the Kubernetes objects from which app health is computed (host/observe/health/read-workloads.ts),
 * combined with muster's own view of unreachable machines. Times are milliseconds since 1970.
 */

import type { NodeSelectorTerm } from '../../kubernetes/node-affinity.ts'
import { acceptsPod, type Taint, type Toleration } from '../../kubernetes/tolerations.ts'
import type { AppHealth } from '../health.ts'
import type { StatusNode } from '../status.ts'
import type { StandbyStatus } from './standbys.ts'
import type { Volume } from './volumes.ts'

type MemberLiveness = Pick<StatusNode, 'name' | 'role' | 'alive' | 'lastSeenMs' | 'serving'>

/** The result of reading from Kubernetes. An unknown result says nothing about the apps, and never counts as healthy. */
export type Observation<T> =
  { readonly state: 'known'; readonly value: T } | { readonly state: 'unknown'; readonly reason: string }

export type Labels = Readonly<Record<string, string>>

export interface Workload extends Pick<AppHealth, 'kind' | 'namespace' | 'name' | 'ready' | 'wanted'> {
  readonly createdAt: number
  /** The labels of the workload's pod template. */
  readonly labels: Labels
  readonly images: readonly string[]
  readonly nodeSelector: Labels
  readonly nodeAffinity: readonly NodeSelectorTerm[]
  readonly tolerations: readonly Toleration[]
  /** Why the workload's controller cannot create pods, such as an exceeded quota. */
  readonly failure: string | null
  /** False until the workload's controller has seen it for the first time. */
  readonly isProcessed: boolean
  /** Whether the workload still has pods of a previous version to replace. */
  readonly isUpdating: boolean
}

export const NOT_SPREAD = ['came-back', 'refused'] as const
export type NotSpread = (typeof NOT_SPREAD)[number]

export interface PodImage {
  readonly name: string
  /** The container's `imagePullPolicy`. */
  readonly policy: string
}

/** The last exit of a container that runs again. The times come from its machine's clock. */
export interface Crash {
  /** The container's restart count. */
  readonly count: number
  /** How long the container ran before it exited. */
  readonly ranMs: number
  readonly restartedAt: number
  readonly text: string
}

/** A container that is not ready, because it lacks its image or has exited. */
export interface ContainerError {
  readonly reason: string
  /** Where to find the log of the run that exited. */
  readonly crashed?: { namespace: string; pod: string; container: string; previous: boolean }
}

export interface AppPod {
  readonly uid: string
  readonly name: string
  readonly namespace: string
  /** The key ({@link workloadKey}) of the workload or Job that owns the pod, or of the pod itself if it has no controller. */
  readonly owner: string
  /** The name of the pod's direct owner, such as a ReplicaSet. A static pod has none. */
  readonly parent: string | null
  /** Set if a failover has detached the pod from its ReplicaSet, and keeps it until a replacement is ready. */
  readonly isDetached?: true
  readonly machine: string | null
  readonly createdAt: number
  readonly isReady: boolean
  /** When the pod's readiness last changed. */
  readonly changedAt: number
  readonly isTerminating: boolean
  /** When the grace period of a terminating pod ends. */
  readonly graceEndsAt?: number
  /** Whether the pod can move to another machine: it has no persistent data, and no user-set toleration keeps it. */
  readonly isMovable: boolean
  /** Why muster failed to spread this pod's app across machines. The leader records the reason on the pod. */
  readonly notSpread: NotSpread | null
  /** The pod has terminated, and only its API object remains. */
  readonly isTerminated: boolean
  /** Whether a container has yet to start for the first time. */
  readonly isPending: boolean
  readonly isRunning: boolean
  /** The ID of a running container. */
  readonly container: string | null
  /** When the last container started, by its machine's clock. Null unless all containers are running. */
  readonly startedAt: number | null
  /** How long the pod took to become ready after its first container had started. */
  readonly startupMs: number
  readonly restarts: number
  readonly crashes: readonly Crash[]
  /** When the OOM killer ended the current or previous run of each container, by its machine's clock. */
  readonly oomKills: readonly number[]
  /** A human-readable reason why the pod cannot run. */
  readonly failure: string | null
  readonly containerError: ContainerError | null
  /** Whether the pod has a machine, but no sandbox yet. */
  readonly awaitsSandbox: boolean
  /** The kubelet's latest errors, which the pod's own status omits. */
  readonly sandboxError?: string | undefined
  readonly mountError?: string | undefined
  readonly images: readonly PodImage[]
  readonly pullSecrets: readonly string[]
  readonly claims: readonly string[]
  /** The tolerations that affect eviction. An empty key matches every taint; null `seconds` means no time limit. */
  readonly tolerations: readonly { readonly key: string; readonly seconds: number | null }[]
}

export const PRESSURES = ['DiskPressure', 'MemoryPressure', 'PIDPressure'] as const
export type Pressure = (typeof PRESSURES)[number]

export interface AppNode {
  readonly name: string
  readonly isReady: boolean
  /** When the Node's readiness last changed. */
  readonly changedAt: number
  readonly labels: Labels
  /** The container images on the node, each as a list of its names. */
  readonly images: readonly (readonly string[])[]
  readonly taints: readonly Taint[]
  readonly pressures: readonly Pressure[]
  /** Who has cordoned the Node. muster removes only its own cordon. */
  readonly cordon: 'drain' | 'shutdown' | 'owner' | null
  /** When the Node's kubelet last renewed its lease, by that machine's clock. */
  readonly renewedAt: number | null
  /** The taint by which Kubernetes evicts the pods of a node that is not ready. */
  readonly taint: { readonly key: string; readonly addedAt: number } | null
}

export interface AppService {
  readonly namespace: string
  readonly name: string
  readonly type: string
  readonly createdAt: number
  readonly selector: Labels
  /** Whether the Service has `externalTrafficPolicy: Local`. */
  readonly isLocal: boolean
  /** The IPs or host names that a load balancer has assigned to the Service. */
  readonly addresses: readonly string[]
  /** The Service's ports. Each port's `label` is its `appProtocol` if that is set, and otherwise its name. */
  readonly ports: readonly {
    readonly port: number
    readonly nodePort: number | null
    readonly protocol: string
    readonly label: string
  }[]
}

export interface AppIngress {
  readonly namespace: string
  readonly name: string
  readonly createdAt: number
  readonly className: string | null
  /** The IPs or host names that the Ingress controller has published. */
  readonly addresses: readonly string[]
  readonly routes: readonly {
    readonly service: string
    readonly host: string | null
    readonly path: string
    readonly hasTls: boolean
  }[]
}

export interface IngressClass {
  readonly name: string
  readonly controller: string
  readonly isDefault: boolean
}

/** Records which machine each pod and volume is on. It is read only on demand, because listing pods is expensive. */
export interface Placement {
  readonly pods: readonly AppPod[]
  readonly nodes: readonly AppNode[]
  readonly volumes: readonly Volume[]
  /** The pods that kubelets have evicted within the last hour. They are read only while a machine is under pressure. */
  readonly evictions: readonly Pick<AppPod, 'namespace' | 'name' | 'machine'>[]
}

export interface Workloads {
  readonly readAt: number
  readonly workloads: readonly Workload[]
  readonly services: readonly AppService[]
  readonly ingresses: readonly AppIngress[]
  readonly classes: readonly IngressClass[]
  readonly placement: Placement | null
  /** The claims with the failover annotation. Only the readers that need them add them. */
  readonly standbys?: readonly StandbyStatus[]
}

export const workloadKey = ({
  kind,
  namespace,
  name,
}: Readonly<Record<'kind' | 'namespace' | 'name', string>>): string => `${namespace}/${name} ${kind}`

export const fullName = ({ namespace, name }: Pick<Workload, 'namespace' | 'name'>): string =>
  `${namespace}/${name}`

export function groupBy<T>(items: readonly T[], keysOf: (item: T) => readonly string[]): Map<string, T[]> {
  const groups = new Map<string, T[]>()
  for (const item of items) {
    for (const key of keysOf(item)) {
      const group = groups.get(key) ?? []
      group.push(item)
      groups.set(key, group)
    }
  }
  return groups
}

/**
 * If a kubelet renews its lease more than this long after the machine's last muster heartbeat, only the muster daemon
 * is down and the machine's pods are still running.
 */
const LEASE_GRACE_MS = 5_000
/** The maximum age of a kubelet lease that still counts as fresh. The kubelet renews it every ten seconds. */
const LEASE_FRESH_WINDOW_MS = 25_000

/** Lookup tables for the Kubernetes objects, built once so that evaluating all apps takes linear time. */
export class WorkloadIndex {
  readonly snapshot: Workloads
  readonly nodes: ReadonlyMap<string, AppNode>
  /** The unreachable members, and when each was last seen. Their pods count as down, whatever Kubernetes says. */
  readonly unreachable: ReadonlyMap<string, number>
  /** The members whose daemon or kubelet responds. Their disks exist, whatever Kubernetes says about their Nodes. */
  readonly liveMachines: ReadonlySet<string>
  /** The Nodes that are ready and reachable. */
  readonly workingNodes: readonly AppNode[]
  /** Whether at least two working Nodes accept apps. A Node whose taints keep all apps away does not count. */
  readonly hasSecondMachine: boolean
  /** True if the Ingress check fails on every reachable server. */
  readonly hasNoEntryPoint: boolean
  readonly #podsByOwner: ReadonlyMap<string, readonly AppPod[]>
  readonly #volumesByClaim: ReadonlyMap<string | null, Volume>
  readonly #workloadsByLabel: ReadonlyMap<string, readonly Workload[]>

  constructor(snapshot: Workloads, members: readonly MemberLiveness[], wallMs: number) {
    const { pods = [], nodes = [], volumes = [] } = snapshot.placement ?? {}
    this.snapshot = snapshot

    const servers = members.filter(({ role, alive }) => role === 'server' && alive)
    this.hasNoEntryPoint = servers.length > 0 && servers.every(({ serving }) => serving?.isEntryPointDown)
    this.nodes = new Map(nodes.map((node) => [node.name, node]))

    // If only the muster daemon is down, the kubelet keeps renewing its lease and the pods keep running.
    const hasKubelet = ({ name, lastSeenMs }: MemberLiveness): boolean => {
      const { isReady = false, renewedAt = null } = this.nodes.get(name) ?? {}
      const lastSeenAt = lastSeenMs === null ? 0 : wallMs - lastSeenMs
      return (
        isReady &&
        (renewedAt ?? 0) > Math.max(lastSeenAt + LEASE_GRACE_MS, snapshot.readAt - LEASE_FRESH_WINDOW_MS)
      )
    }

    const unreachable = members.filter((member) => isUnreachableMember(member) && !hasKubelet(member))
    this.unreachable = new Map(unreachable.map(({ name, lastSeenMs }) => [name, wallMs - (lastSeenMs ?? 0)]))
    this.liveMachines = new Set(
      members.filter((member) => member.alive || hasKubelet(member)).map(({ name }) => name),
    )
    this.workingNodes = nodes.filter(({ name, isReady }) => isReady && !this.unreachable.has(name))

    const apps = snapshot.workloads.filter(
      ({ kind, namespace }) => kind !== 'DaemonSet' && namespace !== 'kube-system',
    )

    const acceptsApps = (node: AppNode): boolean =>
      acceptsPod(node, []) || apps.some(({ tolerations }) => acceptsPod(node, tolerations))

    this.hasSecondMachine = this.workingNodes.values().filter(acceptsApps).take(2).toArray().length === 2

    this.#podsByOwner = groupBy(pods, ({ owner }) => [owner])
    this.#volumesByClaim = new Map(volumes.map((volume) => [volume.claim, volume]))
    this.#workloadsByLabel = groupBy(snapshot.workloads, ({ namespace, labels }) =>
      labelKeys(namespace, labels),
    )
  }

  podsOf(workload: Workload): readonly AppPod[] {
    return this.#podsByOwner.get(workloadKey(workload)) ?? []
  }

  isServing({ isReady, isTerminating, machine }: AppPod): boolean {
    return isReady && !isTerminating && !this.unreachable.has(machine ?? '')
  }

  /** Counts a workload's ready pods from the pod list, because the workload's status can be stale after a failure. */
  readyPodCount(workload: Workload): number {
    if (this.snapshot.placement === null) return workload.ready
    return this.podsOf(workload).filter((pod) => this.isServing(pod)).length
  }

  machinesOf(workloads: readonly Workload[]): Set<string> {
    const pods = workloads.flatMap((workload) => this.podsOf(workload))
    return new Set(pods.flatMap((pod) => (this.isServing(pod) && pod.machine !== null ? [pod.machine] : [])))
  }

  localVolumeOf({ namespace, claims }: AppPod): Volume | undefined {
    return claims
      .map((name) => this.#volumesByClaim.get(fullName({ namespace, name })))
      .find((volume) => volume?.machine != null)
  }

  /** Returns the standbys of those of the pod's claims that have the failover annotation. */
  standbysOf({ namespace, claims }: AppPod): StandbyStatus[] {
    return (this.snapshot.standbys ?? []).filter(({ claim }) =>
      claims.some((name) => claim === fullName({ namespace, name })),
    )
  }

  /** Returns the standbys of the app's serving pods. */
  standbysOfApp(app: Workload): StandbyStatus[] {
    return this.podsOf(app).flatMap((pod) => (this.isServing(pod) ? this.standbysOf(pod) : []))
  }

  /** Returns the workloads whose pods the Service selects. */
  workloadsBehind({ namespace, selector }: AppService): Workload[] {
    // Start from the selector's label that the fewest workloads have.
    const [candidates = []] = labelKeys(namespace, selector)
      .map((key) => this.#workloadsByLabel.get(key) ?? [])
      .sort((a, b) => a.length - b.length)
    return candidates.filter(({ labels }) =>
      Object.entries(selector).every(([key, value]) => labels[key] === value),
    )
  }
}

export const isUnreachableMember = ({ role, alive }: MemberLiveness): boolean => role !== 'pending' && !alive

const labelKeys = (namespace: string, labels: Labels): string[] =>
  Object.entries(labels).map(([key, value]) => `${namespace} ${key}=${value}`)
