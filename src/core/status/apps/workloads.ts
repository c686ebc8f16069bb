/**
 * What muster reads from Kubernetes to judge the apps (host/observe/health/read-workloads.ts), and what it knows
 * better: which machines are silent. Times are milliseconds since 1970.
 */
import { acceptsPod, type Taint, type Toleration } from '../../kubernetes/tolerations.ts'
import type { AppHealth } from '../health.ts'
import type { StatusNode } from '../status.ts'
import type { Volume } from './volumes.ts'

export type Labels = Readonly<Record<string, string>>

export interface Workload extends Pick<AppHealth, 'kind' | 'namespace' | 'name' | 'ready' | 'wanted'> {
  readonly createdAt: number
  /** These four are of its pods. */
  readonly labels: Labels
  readonly images: readonly string[]
  readonly nodeSelector: Labels
  readonly tolerations: readonly Toleration[]
  /** Why its controller cannot create pods, such as a quota. */
  readonly failure: string | null
}

export const NOT_SPREAD = ['came-back', 'refused'] as const
export type NotSpread = (typeof NOT_SPREAD)[number]

export interface PodImage {
  readonly name: string
  /** Its `imagePullPolicy`. */
  readonly policy: string
}

export interface AppPod {
  readonly uid: string
  readonly name: string
  readonly namespace: string
  /** The {@link keyOf} of its workload. */
  readonly owner: string | null
  readonly machine: string | null
  readonly createdAt: number
  readonly isReady: boolean
  /** When that last changed. */
  readonly changedAt: number
  readonly isLeaving: boolean
  /** It has no data, and no toleration by which a person keeps it in its place. */
  readonly isMovable: boolean
  /** What a leader has noted on it when it could not spread its app. */
  readonly notSpread: NotSpread | null
  /** It has ended, and only its object is left. */
  readonly isOver: boolean
  readonly isRunning: boolean
  readonly hasRestarted: boolean
  /** Why it cannot run, in words for people. */
  readonly fault: string | null
  readonly images: readonly PodImage[]
  readonly pullSecrets: readonly string[]
  readonly claims: readonly string[]
  /** Only those that apply to evictions. An empty key fits every taint, and null seconds are for ever. */
  readonly tolerations: readonly { readonly key: string; readonly seconds: number | null }[]
}

export interface AppNode {
  readonly name: string
  readonly isReady: boolean
  /** When that last changed. */
  readonly changedAt: number
  readonly labels: Labels
  /** The names of each. */
  readonly images: readonly (readonly string[])[]
  readonly taints: readonly Taint[]
  /** When its kubelet last renewed its lease, by that machine's clock. */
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
  /** `externalTrafficPolicy: Local`. */
  readonly isLocal: boolean
  /** A load balancer has given it one. */
  readonly hasAddress: boolean
}

export interface AppIngress {
  readonly namespace: string
  readonly name: string
  readonly createdAt: number
  readonly className: string | null
  readonly services: readonly string[]
}

export interface IngressClass {
  readonly name: string
  readonly controller: string
  readonly isDefault: boolean
}

/** Pods are most of what there is to read, so they are left out while no app can be down. */
export interface Placement {
  readonly pods: readonly AppPod[]
  readonly nodes: readonly AppNode[]
  readonly volumes: readonly Volume[]
  /** The kubelet's last complaint about a volume, by the pod's UID. */
  readonly failedMounts: ReadonlyMap<string, string>
}

export interface Workloads {
  readonly readAt: number
  readonly workloads: readonly Workload[]
  readonly services: readonly AppService[]
  readonly ingresses: readonly AppIngress[]
  readonly classes: readonly IngressClass[]
  readonly placement: Placement | null
}

export const keyOf = ({ kind, namespace, name }: Pick<Workload, 'kind' | 'namespace' | 'name'>): string =>
  `${namespace}/${name} ${kind}`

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

/** A machine that dies may renew its lease for this long after muster's last heartbeat. */
const LAST_WORD_MS = 5_000
/** A kubelet renews its lease every ten seconds. */
const RENEWED_MS = 25_000

/** Lookups, built once, so that judging takes time in proportion to the cluster. */
export class WorkloadIndex {
  readonly read: Workloads
  readonly nodes: ReadonlyMap<string, AppNode>
  /** The members whose pods count as down, whatever Kubernetes still says about them, and since when. */
  readonly silent: ReadonlyMap<string, number>
  /** The Nodes that are ready, and not silent. */
  readonly working: readonly AppNode[]
  /** Two of them take apps. A witness does not count. */
  readonly hasSecondMachine: boolean
  /** Every reachable server reports that the Ingress does not answer through it. */
  readonly hasNoEntryPoint: boolean
  readonly #pods: ReadonlyMap<string, readonly AppPod[]>
  readonly #volumes: ReadonlyMap<string | null, Volume>
  readonly #labelled: ReadonlyMap<string, readonly Workload[]>

  constructor(read: Workloads, members: readonly StatusNode[], wallMs: number) {
    const { pods = [], nodes = [], volumes = [] } = read.placement ?? {}
    this.read = read
    const servers = members.filter(({ role, alive }) => role === 'server' && alive)
    this.hasNoEntryPoint = servers.length > 0 && servers.every(({ serving }) => serving?.isEntryPointDown)
    this.nodes = new Map(nodes.map((node) => [node.name, node]))
    // Where only muster is stopped, the kubelet goes on renewing its lease, and the pods run.
    const hasKubelet = ({ name, lastSeenMs }: StatusNode): boolean => {
      const { isReady = false, renewedAt = null } = this.nodes.get(name) ?? {}
      const silentSince = lastSeenMs === null ? 0 : wallMs - lastSeenMs
      return isReady && (renewedAt ?? 0) > Math.max(silentSince + LAST_WORD_MS, read.readAt - RENEWED_MS)
    }
    const silent = members.filter((member) => isUnreachableMember(member) && !hasKubelet(member))
    this.silent = new Map(silent.map(({ name, lastSeenMs }) => [name, wallMs - (lastSeenMs ?? 0)]))
    this.working = nodes.filter(({ name, isReady }) => isReady && !this.silent.has(name))
    const apps = read.workloads.filter(
      ({ kind, namespace }) => kind !== 'DaemonSet' && namespace !== 'kube-system',
    )
    const takesApps = (node: AppNode): boolean =>
      acceptsPod(node, []) || apps.some(({ tolerations }) => acceptsPod(node, tolerations))
    this.hasSecondMachine = this.working.values().filter(takesApps).take(2).toArray().length === 2
    this.#pods = groupBy(pods, ({ owner }) => (owner === null ? [] : [owner]))
    this.#volumes = new Map(volumes.map((volume) => [volume.claim, volume]))
    this.#labelled = groupBy(read.workloads, ({ namespace, labels }) => labelKeys(namespace, labels))
  }

  podsOf(workload: Workload): readonly AppPod[] {
    return this.#pods.get(keyOf(workload)) ?? []
  }

  isServing({ isReady, isLeaving, machine }: AppPod): boolean {
    return isReady && !isLeaving && !this.silent.has(machine ?? '')
  }

  /** Pods are counted, because a workload's own count stands still while its controller has no leader. */
  readyOf(workload: Workload): number {
    if (this.read.placement === null) return workload.ready
    return this.podsOf(workload).filter((pod) => this.isServing(pod)).length
  }

  machinesOf(workloads: readonly Workload[]): Set<string> {
    const pods = workloads.flatMap((workload) => this.podsOf(workload))
    return new Set(pods.flatMap((pod) => (this.isServing(pod) && pod.machine !== null ? [pod.machine] : [])))
  }

  localVolumeOf({ namespace, claims }: AppPod): Volume | undefined {
    return claims
      .map((name) => this.#volumes.get(fullName({ namespace, name })))
      .find((volume) => volume?.machine != null)
  }

  behind({ namespace, selector }: AppService): Workload[] {
    const [fewest = []] = labelKeys(namespace, selector)
      .map((key) => this.#labelled.get(key) ?? [])
      .sort((a, b) => a.length - b.length)
    return fewest.filter(({ labels }) => Object.entries(selector).every(([key, is]) => labels[key] === is))
  }
}

export const isUnreachableMember = ({ role, alive }: StatusNode): boolean => role !== 'pending' && !alive

const labelKeys = (namespace: string, labels: Labels): string[] =>
  Object.entries(labels).map(([key, value]) => `${namespace} ${key}=${value}`)
