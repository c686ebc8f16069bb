/** Models the machines of a site, their links, muster's membership and leader, and the reach of the Kubernetes API. */
import { type Pairing, pairingSchema } from '../../src/features/volumes/core/pairing.ts'
import type { Machine } from '../../src/features/volumes/core/record.ts'
import type { Random } from '../engine/random.ts'
import { Host, World } from '../volumes/world.ts'
import { type Directory, Disk } from './disk.ts'

/** How long a member counts as reachable after its last heartbeat. */
const SUSPECT_AFTER_MS = 3_500
const ELECTION_MS = 4_000

export interface Container {
  readonly pod: string
  readonly app: string
  /** The mounted directories, by the path at which they were found. */
  readonly mounts: ReadonlyMap<string, Directory>
}

/** `boot` counts the daemon's starts, and `frozenUntil` hangs only the daemon. Kubernetes and the pods run on. */
export class SiteMachine extends Host {
  readonly disk = new Disk()
  hasDaemon = false
  containers: Container[] = []
  /** The pods that a fence has evicted. Their mounts stay covered. */
  readonly evictedPods = new Set<string>()
  /** When the daemon last heard each member. */
  readonly heardAt = new Map<Host, number>()
  /** The epoch for which the machine has set its outdated directories aside, which lets its kubelet start pods. */
  withdrawnIn = 1
  /** Each of these faults lasts until a virtual time. */
  readonly faultUntil = { loss: 0, delay: 0, disk: 0, copies: 0, fence: 0, kubelet: 0, 'two-leaders': 0 }

  containersUsing(path: string): Container[] {
    const directory = this.disk.directories.get(path)
    return this.containers.filter(({ mounts }) => directory !== undefined && mounts.get(path) === directory)
  }
}

export class Site extends World {
  override hosts = [...'abcd'].map((name, i) => new SiteMachine(name, i < 3))
  leader: SiteMachine | null = null
  /** The machine that holds the disruption lock. */
  lockHolder: SiteMachine | null = null
  epoch = 1
  isRestoring = false
  apiDownUntil = 0
  /** The kinds of event that the run has reached. */
  readonly events = new Set<string>()
  #leaderSeenAt = 0

  constructor(random: Random) {
    super(random)
    for (const host of this.hosts) {
      host.clockSpeed = random.pick([1 / 1.04, 1, 1.038])
      host.clockOffset = random.pick([-365, 0, 0, 365]) * 86_400_000
    }
    this.every(1_000, () => this.#gossip())
  }

  get servers(): SiteMachine[] {
    return this.hosts.filter(({ isServer }) => isServer)
  }

  get pairings(): Pairing[] {
    const text = this.kubernetes.objects.get('configmaps/muster-pairings')?.data?.pairings
    return pairingSchema.array().parse(JSON.parse(text ?? '[]'))
  }

  override host(name: unknown): SiteMachine | undefined {
    return this.hosts.find((host) => host.name === name)
  }

  /** Whether packets get from one machine to the other. `cutFrom` lists the machines that a machine cannot send to. */
  hasLink(from: Host, to: Host): boolean {
    return from.isUp && to.isUp && !from.cutFrom.has(to)
  }

  /** Whether the daemon on `to` would answer now. */
  override reaches(from: Host, to: SiteMachine): boolean {
    return this.#isConnected(from, to) && to.hasDaemon && to.frozenUntil <= this.now
  }

  has(host: SiteMachine, fault: keyof SiteMachine['faultUntil']): boolean {
    return host.faultUntil[fault] > this.now
  }

  membersSeenBy(observer: SiteMachine): Machine[] {
    return this.hosts.map((host) => {
      const { name, isServer } = host
      const silentMs = this.now - (observer.heardAt.get(host) ?? Number.NEGATIVE_INFINITY)
      const alive = host === observer || silentMs < SUSPECT_AFTER_MS
      return { id: name, name, address: name, isServer, isReady: true, alive }
    })
  }

  isInCharge(host: SiteMachine): boolean {
    return host === this.leader || (host.isServer && this.has(host, 'two-leaders'))
  }

  /** A server's API needs a quorum of etcd members, which have all joined the datastore's current epoch. */
  servesApi(server: SiteMachine): boolean {
    if (this.isRestoring || this.now < this.apiDownUntil || server.epoch !== this.epoch) return false
    const members = this.servers.filter((peer) => peer.epoch === this.epoch)
    return members.filter((peer) => this.#isConnected(server, peer)).length >= 2
  }

  kubeletReachesApi(host: SiteMachine): boolean {
    if (this.has(host, 'kubelet')) return false
    const servers = host.isServer ? [host] : this.servers
    return servers.some((server) => this.#isConnected(host, server) && this.servesApi(server))
  }

  /** Like `require`, for the promises that have no rule. */
  check(promise: 'status' | 'liveness', holds: unknown, otherwise: string): void {
    if (!holds) this.violation ??= `${promise}: ${otherwise}`
  }

  beginElection(): void {
    this.leader = null
    this.#leaderSeenAt = this.now
  }

  #isConnected(a: Host, b: Host): boolean {
    return this.hasLink(a, b) && this.hasLink(b, a)
  }

  #gossip(): void {
    const running = this.hosts.filter((host) => this.reaches(host, host))
    for (const observer of running) {
      for (const host of running) if (this.hasLink(host, observer)) observer.heardAt.set(host, this.now)
    }

    const electable = running.filter(
      (host) => host.isServer && this.servers.filter((peer) => this.reaches(host, peer)).length >= 2,
    )
    if (this.leader !== null && electable.includes(this.leader)) this.#leaderSeenAt = this.now
    if (this.now - this.#leaderSeenAt < ELECTION_MS) return

    this.leader = electable.length > 0 ? this.random.pick(electable) : null
    if (this.leader !== null) this.log(`${this.leader.name} is the leader`)
  }
}
