/**
 * The path to one peer: where its datagrams go, why, and its last changes.
 *
 *     none ─▶ direct ◀─▶ relay: through a third machine by UDP ◀─▶ tcp: in a tunnel, perhaps through that machine as well
 *
 * At each look at WireGuard, the mesh asks for the next step, tells WireGuard, and has the path take it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { NodeId } from '../../../core/base/ids.ts'
import { type MeshFacts, type PathKind, RENDEZVOUS, type RelayFacts } from '../../../core/plan/orders.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { addressesOn, isVirtualOrTunnel } from '../p2p/addresses/interfaces.ts'
import type { RoundTrips } from '../p2p/latency/round-trips.ts'
import { isUdpRefused } from '../reachability.ts'
import {
  chooseEndpoint,
  type EndpointChoice,
  type EndpointSearch,
  isTunnelEndpoint,
} from './endpoint-choice.ts'
import { PUNCHED_ENDPOINTS_MAX } from './endpoints.ts'
import { haveCommonIpVersion } from './ip-version.ts'
import { PUNCH_PROBE_MS, TUNNEL_AFTER_MS } from './mesh-timing.ts'
import { type EndpointControl, HolePunching, type PunchingResult } from './nat-traversal/hole-punching.ts'
import type { NatType } from './nat-traversal/observed-endpoints.ts'
import { PeerTunnel, type TunnelNetwork } from './nat-traversal/peer-tunnel.ts'
import type { TcpTunnel } from './nat-traversal/tcp-tunnel.ts'
import {
  afterPunching,
  fellSilent,
  isDoubtful,
  isPunchingDue,
  isSilent,
  nextPathHealth,
  type PathHealth,
} from './path-health.ts'
import { DISCARD_PORT, PathMtu, type PathMtuOptions } from './path-mtu.ts'
import type { UsablePeer } from './usable-peers.ts'
import type { WireguardPeer } from './wg.ts'

export interface DatagramRoute {
  readonly by: 'none' | 'direct' | 'relay' | 'tcp'
  /** The peer's, or on loopback a tunnel's. */
  readonly endpoint: string | null
  readonly via: RelayFacts['via']
  readonly why: string
  /** To a direct path; null if none is known. */
  readonly obstacle: RelayFacts['obstacle']
}

export interface RouteChange extends DatagramRoute {
  readonly at: string
}

const CHANGES_MAX = 32

export interface PathStep extends EndpointChoice {
  readonly candidates: readonly string[]
  readonly seen: WireguardPeer | null
}

/** In front of a peer; null for this machine. */
export type NatTypeOf = (peer: NodeId | null) => NatType | null

export interface PeerPathOptions extends PathMtuOptions {
  readonly wireguardPort: number
  /** Null keeps the endpoint. `isNow` also sends a packet. Ignores peers that left the mesh. */
  setEndpoint(peer: NodeId, endpoint: string | null, isNow: boolean): Promise<void>
  endpoint(peer: NodeId): Promise<string | null>
  onNews(): void
  readonly log: WriteLog
  count(counter: string): void
}

export interface SharedPathState {
  /** Null while WireGuard does not have its port. */
  readonly tunnelNetwork: TunnelNetwork | null
  readonly network: TunnelNetwork | null
  readonly natOf: NatTypeOf
  readonly roundTrips: RoundTrips<{ readonly address: string }>
  kindOf(peer: NodeId): PathKind | null
  onUnconnected(path: PeerPath): void
}

export class PeerPath {
  peer: UsablePeer
  unconnectedSince: number | null = null
  readonly #ports: PeerPathOptions
  readonly #shared: SharedPathState
  readonly #mtu: PathMtu
  readonly #changes: RouteChange[] = []
  #search: EndpointSearch | null = null
  #health: PathHealth | null = null
  #candidates: readonly string[] = []
  #tunnel: PeerTunnel | null = null
  #punching: HolePunching | null = null
  #whyRelayed: RelayFacts['obstacle'] = null
  /** For round trips: the same object while the path's kind stays. */
  #way: { readonly address: string }
  #session: string | null

  constructor(peer: UsablePeer, session: string | null, ports: PeerPathOptions, shared: SharedPathState) {
    this.peer = peer
    this.#session = session
    this.#ports = ports
    this.#shared = shared
    this.#way = { address: peer.address }
    this.#mtu = new PathMtu(peer.address, ports)
  }

  get kind(): PathKind | null {
    return this.#health?.path ?? null
  }

  get isWorking(): boolean {
    return this.kind === 'direct' || this.kind === 'relayed'
  }

  get changes(): readonly RouteChange[] {
    return this.#changes
  }

  /** Nobody else may set the endpoint then. */
  get isPunching(): boolean {
    return this.#punching?.isUnderWay ?? false
  }

  get isDoubtful(): boolean {
    return this.#health !== null && isDoubtful(this.#health)
  }

  /** The next hole punch; Infinity if none is due, or the peer initiates it. */
  get punchAt(): number {
    const isOwn = this.kind === 'relayed' && this.#line?.isOpen === true && this.#tunnel?.isLeading === true
    return isOwn ? (this.#health?.punchAt ?? Number.POSITIVE_INFINITY) : Number.POSITIVE_INFINITY
  }

  next(
    seen: WireguardPeer | null,
    own: ReadonlySet<string>,
    repeats: boolean,
    now: number,
    wallMs: number,
  ): PathStep {
    const candidates = this.peer.candidates.filter((endpoint) => !own.has(endpoint))
    const tunnel = this.#line?.isUsable(now) === true ? this.#line.endpoint : null
    const choice = chooseEndpoint(this.#search, candidates, tunnel, seen, now, wallMs, repeats)
    const step = { ...choice, candidates, seen }
    return this.isPunching ? { ...step, path: this.kind ?? 'none', endpoint: null } : step
  }

  take(step: PathStep, now: number): void {
    const { path: kind, candidates, seen } = step
    this.#search = step.state
    if (this.isPunching) return
    if (kind !== (this.kind ?? 'none')) this.#report(kind, seen)
    const before = this.#health
    const hasMoved = this.#candidates.join() !== candidates.join()
    const health = nextPathHealth(before, kind, seen, hasMoved, now)
    if (before?.path !== kind) this.#way = { address: this.peer.address }
    this.#candidates = candidates
    this.#health = health
    if (kind !== 'relayed') this.#whyRelayed = null
    const route = this.#routeOf(kind, seen?.endpoint ?? null, step.why)
    this.recordRoute(route)
    this.#mtu.saw(route, seen?.sentBytes ?? 0)
    if (fellSilent(before, health)) this.#shared.network?.suspect(this.peer.id)
    if (this.#shared.network !== null) this.#follow(health, isTunnelEndpoint(seen?.endpoint ?? ''), now)
  }

  recordRoute(route: DatagramRoute): void {
    const last = this.#changes.at(-1)
    // WireGuard tries one after the other while a peer is off.
    const isSamePlace = route.by === 'none' || last?.endpoint === route.endpoint
    const isSameWay = last?.by === route.by && last.via === route.via && last.why === route.why
    if (isSamePlace && isSameWay && last.obstacle === route.obstacle) return
    this.#changes.push({ at: new Date().toISOString(), ...route })
    if (this.#changes.length > CHANGES_MAX) this.#changes.shift()
  }

  get facts(): MeshFacts['peers'][number] {
    const { id } = this.peer
    const { kind } = this
    if (kind === null || kind === 'none') return { id, path: 'none' }
    const { via, rttMs } = this.#shared.network?.routeTo(id) ?? { via: null, rttMs: null }
    // The connection may be relayed.
    if (kind === 'direct')
      return {
        id,
        path: kind,
        rttMs: via === null ? rttMs : this.#shared.roundTrips.of(this.#way, performance.now()),
      }
    const udp = this.#line?.isByUdp ?? false
    // Else WireGuard's port is closed here.
    const between = via === null || via === RENDEZVOUS ? null : this.#shared.kindOf(via)
    const isOpen = udp && (between === null || between === 'direct')
    const obstacle = this.#whyRelayed === 'blocked' ? blockedBy(via, isOpen) : this.#whyRelayed
    return { id, path: kind, rttMs, relay: { via, udp, rttMs, obstacle } }
  }

  /**
   * A new session means that the peer rebooted, and lost WireGuard's keys. While its clock is behind, as on
   * boards without a battery, its handshakes are refused here, and the old keys would stay for up to 3½
   * minutes. But 15 s after unanswered data WireGuard begins a handshake itself, so some is sent; keepalives
   * do not count.
   */
  noteSession(session: string | null, isUp: boolean): void {
    const before = this.#session ?? session
    this.#session = session
    if (isUp && before !== session) isUdpRefused(this.peer.address, DISCARD_PORT).catch(() => undefined)
  }

  accept(stream: Parameters<PeerTunnel['accept']>[0], network: TunnelNetwork): void {
    void this.#tunnelBy(network).accept(stream)
  }

  /** WireGuard and the routes forgot all with the interface. */
  forget(): void {
    this.#search = null
    this.#health = null
    this.#mtu.forget()
  }

  endTunnel(): void {
    this.#punching?.stop()
    this.#punching = null
    this.#tunnel?.end()
    this.#tunnel = null
  }

  get #line(): TcpTunnel | null {
    return this.#tunnel?.line ?? null
  }

  #follow(health: PathHealth, isCut: boolean, now: number): void {
    const { tunnelNetwork } = this.#shared
    const line = this.#line
    const isMissing = health.path === 'none' && now - health.since >= TUNNEL_AFTER_MS
    const isDoubted = isSilent(health)
    if (line?.isOpen !== true && (isCut || isMissing || isDoubted)) {
      if (tunnelNetwork !== null) this.#tunnelBy(tunnelNetwork).want(now)
    } else if (line?.isOpen === true && isPunchingDue(health, now)) {
      this.#health = afterPunching(health, now)
      if (this.#tunnel?.isLeading === true) this.#punchingBy(line).begin()
      // A machine does not see that it has moved.
      else if (isDoubted || health.failures === 0) line.send({ kind: 'please' })
    } else if (health.path === 'direct' && line?.isIdle(now) === true) this.endTunnel()
  }

  #routeOf(kind: PathKind, endpoint: string | null, why: string): DatagramRoute {
    if (kind !== 'relayed') return { by: kind, endpoint, via: null, why, obstacle: null }
    const by = this.#line?.isByUdp === true ? 'relay' : 'tcp'
    const via = this.#shared.network?.routeTo(this.peer.id)?.via ?? null
    return { by, endpoint, via, why, obstacle: this.#whyRelayed }
  }

  #report(kind: PathKind, seen: WireguardPeer | null): void {
    const event = `mesh.path.${kind === 'none' ? 'lost' : kind}`
    this.#ports.count(event)
    this.#ports.log('info', event, { id: this.peer.id, endpoint: seen?.endpoint ?? null })
  }

  #tunnelBy(network: TunnelNetwork): PeerTunnel {
    if (this.#tunnel !== null && !this.#tunnel.isOver) return this.#tunnel
    const { id } = this.peer
    const { wireguardPort, count, log, onNews } = this.#ports
    const tunnel: PeerTunnel = new PeerTunnel(id, {
      network,
      wireguardPort,
      count,
      onWord: (word) => {
        const line = this.#line
        if (line === null) return
        if (word.kind !== 'please') this.#punchingBy(line).take(word)
        else if (tunnel.isLeading) this.#punchingBy(line).begin()
      },
      onChange: () => {
        // The object stays and remembers when punching began: a tunnel that comes and goes must not cause one
        // attempt after the other.
        if (this.#line?.isOpen !== true) this.#punching?.stop()
        onNews()
      },
      onUdp: (isOpen) => {
        const event = isOpen ? 'mesh.lane.open' : 'mesh.lane.lost'
        count(event)
        log('info', event, { id })
        // The relay may be gone, and the connection with it.
        if (!isOpen) this.#shared.network?.suspect(id)
        onNews()
      },
      onFailed: () => this.#shared.onUnconnected(this),
    })
    this.#tunnel = tunnel
    return tunnel
  }

  #punchingBy(line: TcpTunnel): HolePunching {
    this.#punching ??= new HolePunching(
      line,
      this.#wireguard(),
      () => this.#candidates.slice(0, PUNCHED_ENDPOINTS_MAX),
      (found) => this.#punched(found),
    )
    return this.#punching
  }

  #wireguard(): EndpointControl {
    const { id } = this.peer
    const { setEndpoint, endpoint } = this.#ports
    return {
      probe: async (endpoints, back) => {
        for (const each of endpoints) {
          await setEndpoint(id, each, true)
          await sleep(PUNCH_PROBE_MS)
        }
        await setEndpoint(id, back, false)
      },
      answer: () => setEndpoint(id, null, true),
      endpoint: () => endpoint(id),
    }
  }

  #punched({ direct, heard }: PunchingResult): void {
    const { id } = this.peer
    const isSymmetric = [null, id].some((machine) => this.#shared.natOf(machine) === 'symmetric')
    const own = addressesOn((name) => name !== this.#ports.interfaceName && !isVirtualOrTunnel(name))
    const isApart = !heard && !haveCommonIpVersion(this.#candidates, own)
    this.#whyRelayed = isApart ? 'ip-version' : isSymmetric ? 'symmetric-nat' : heard ? 'one-way' : 'blocked'
    this.#ports.count(direct ? 'mesh.search.direct' : 'mesh.search.vain')
    this.#ports.log('debug', 'mesh.search', { id, direct, heard })
    this.#ports.onNews()
  }
}

/**
 * If both reach the relay by UDP, it is their routers. If a rendezvous gets no UDP, its own port may be
 * closed, which says nothing about the machines.
 */
const blockedBy = (via: RelayFacts['via'], isOpen: boolean): RelayFacts['obstacle'] =>
  isOpen ? 'routers' : via === RENDEZVOUS ? 'rendezvous' : 'blocked'
