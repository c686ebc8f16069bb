/**
 * Tracks how WireGuard datagrams reach one peer, and keeps a history of route changes with their reasons.
 *
 *     none ─▶ direct ◀─▶ relay (UDP through a third machine) ◀─▶ tcp (a tunnel, possibly through a third machine)
 *
 * At each poll, the mesh computes a step for each path, applies the step to WireGuard, and then records it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../../core/base/error-text.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import {
  type ObservedMeshState,
  type ObservedRelayState,
  type PathKind,
  RENDEZVOUS,
} from '../../../core/plan/specs.ts'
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
import { BETTER_PATH_PROBE_INTERVAL_MS, PUNCH_PROBE_DELAY_MS, TUNNEL_AFTER_MS } from './mesh-timing.ts'
import { type EndpointControl, HolePunching, type PunchingResult } from './nat-traversal/hole-punching.ts'
import type { NatType } from './nat-traversal/observed-endpoints.ts'
import { PeerTunnel, type TunnelNetwork } from './nat-traversal/peer-tunnel.ts'
import type { TcpTunnel } from './nat-traversal/tcp-tunnel.ts'
import {
  afterPunching,
  becameUnresponsive,
  isDoubtful,
  isPunchingDue,
  isUnresponsive,
  nextPathHealth,
  type PathHealth,
} from './path-health.ts'
import { type DatagramRoute, DISCARD_PORT, PathMtu, type PathMtuOptions } from './path-mtu.ts'
import type { EndpointProbes } from './preferred-path/endpoint-probes.ts'
import type { Lan } from './preferred-path/lans.ts'
import { type Move, PreferredPath } from './preferred-path/preferred-path.ts'
import type { UsablePeer } from './usable-peers.ts'
import type { WireguardPeer } from './wg.ts'

export interface RouteChange extends DatagramRoute {
  readonly at: string
}

const ROUTE_HISTORY_MAX = 32

export interface PathStep extends EndpointChoice {
  readonly candidates: readonly string[]
  readonly observed: WireguardPeer | null
}

/** Returns the NAT type of a peer, or of this machine if `peer` is null. */
export type NatTypeOf = (peer: NodeId | null) => NatType | null

export interface PeerPathOptions extends PathMtuOptions {
  readonly wireguardPort: number
  /**
   * Sets a peer's WireGuard endpoint, or keeps the current one if `endpoint` is null. With `sendsImmediately`,
   * WireGuard also sends a packet at once. Does nothing if the peer has left the mesh.
   */
  setEndpoint(peer: NodeId, endpoint: string | null, sendsImmediately: boolean): Promise<void>
  endpoint(peer: NodeId): Promise<string | null>
  move(path: PeerPath, move: Move): Promise<void>
  requestPoll(): void
  readonly log: WriteLog
  count(counter: string): void
}

export interface SharedPathState {
  /** The libp2p network over which WireGuard traffic can be tunnelled. Null until WireGuard has bound its UDP port. */
  readonly tunnelNetwork: TunnelNetwork | null
  readonly network: TunnelNetwork | null
  readonly natOf: NatTypeOf
  readonly roundTrips: RoundTrips<{ readonly address: string }>
  readonly probes: EndpointProbes
  kindOf(peer: NodeId): PathKind | null
  onUnconnected(path: PeerPath): void
}

export class PeerPath {
  peer: UsablePeer
  unconnectedSince: number | null = null
  preferred = new PreferredPath()
  #nextProbeAt = 0
  readonly #options: PeerPathOptions
  readonly #shared: SharedPathState
  readonly #mtu: PathMtu
  readonly #changes: RouteChange[] = []
  #search: EndpointSearch | null = null
  #health: PathHealth | null = null
  #candidates: readonly string[] = []
  #tunnel: PeerTunnel | null = null
  #punching: HolePunching | null = null
  #relayReason: ObservedRelayState['obstacle'] = null
  /**
   * The cache key for this peer's round-trip times, compared by object identity. Replacing the object discards the old
   * measurements, for example when the connection changes from relayed to direct.
   */
  #rttKey: { readonly address: string }
  #session: string | null

  constructor(peer: UsablePeer, session: string | null, options: PeerPathOptions, shared: SharedPathState) {
    this.peer = peer
    this.#session = session
    this.#options = options
    this.#shared = shared
    this.#rttKey = { address: peer.address }
    this.#mtu = new PathMtu(peer.address, options)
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

  /** Whether hole punching is in progress. No other code may set the peer's endpoint during that time. */
  get isPunching(): boolean {
    return this.#punching?.isInProgress ?? false
  }

  /** Whether sent data is waiting for a reply, so that the path must be polled frequently. */
  get isDoubtful(): boolean {
    return this.#health !== null && isDoubtful(this.#health)
  }

  /** The time of the next hole punching attempt. Infinity if none is scheduled or the peer is the initiator. */
  get punchAt(): number {
    const isInitiator =
      this.kind === 'relayed' && this.#tcpTunnel?.isOpen === true && this.#tunnel?.isInitiator === true
    return isInitiator ? (this.#health?.nextPunchAt ?? Number.POSITIVE_INFINITY) : Number.POSITIVE_INFINITY
  }

  computeStep(
    observed: WireguardPeer | null,
    localEndpoints: ReadonlySet<string>,
    restartsOnCollision: boolean,
    now: number,
    wallMs: number,
  ): PathStep {
    const candidates = this.peer.candidates.filter((endpoint) => !localEndpoints.has(endpoint))
    const tunnel = this.#tcpTunnel?.isUsable(now) === true ? this.#tcpTunnel.endpoint : null
    const choice = chooseEndpoint(
      this.#search,
      candidates,
      tunnel,
      observed,
      now,
      wallMs,
      restartsOnCollision,
    )
    const step = { ...choice, candidates, observed }
    return this.isPunching ? { ...step, path: this.kind ?? 'none', endpoint: null } : step
  }

  recordStep(step: PathStep, lans: readonly Lan[], now: number): void {
    const { path: kind, candidates, observed } = step
    this.#search = step.state
    if (this.isPunching) return
    if (kind !== (this.kind ?? 'none')) this.#logPathChange(kind, observed)

    const previousHealth = this.#health
    const hasMoved = this.#candidates.join() !== candidates.join()
    const health = nextPathHealth(previousHealth, kind, observed, hasMoved, now)
    if (previousHealth?.path !== kind) this.#rttKey = { address: this.peer.address }
    this.#candidates = candidates
    this.#health = health
    if (kind !== 'relayed') this.#relayReason = null

    const route = this.#describeRoute(kind, observed?.endpoint ?? null, step.why)
    this.recordRoute(route)
    this.#mtu.observeRoute(route, observed?.sentBytes ?? 0)
    this.preferred.observe(kind === 'direct' ? route.endpoint : null, candidates, lans, now)

    if (this.preferred.betterEndpoints.length > 0 && now >= this.#nextProbeAt) {
      void this.#probeBetterEndpoints(now)
    }
    if (becameUnresponsive(previousHealth, health)) this.#shared.network?.suspect(this.peer.id)
    if (this.#shared.network !== null) {
      this.#updateTunnel(health, isTunnelEndpoint(observed?.endpoint ?? ''), now)
    }
  }

  recordRoute(route: DatagramRoute): void {
    const lastChange = this.#changes.at(-1)
    // While the peer is unreachable, its candidate endpoints are tried in turn. Do not record each attempt as a route
    // change, because the attempts would flood the history.
    const isSameEndpoint = route.by === 'none' || lastChange?.endpoint === route.endpoint
    const isSameRoute =
      lastChange?.by === route.by && lastChange.via === route.via && lastChange.why === route.why
    if (isSameEndpoint && isSameRoute && lastChange.obstacle === route.obstacle) return

    this.#changes.push({ at: new Date().toISOString(), ...route })
    if (this.#changes.length > ROUTE_HISTORY_MAX) this.#changes.shift()
  }

  get observedState(): ObservedMeshState['peers'][number] {
    const { id } = this.peer
    const { kind } = this
    if (kind === null || kind === 'none') return { id, path: 'none' }

    const { via, rttMs } = this.#shared.network?.routeTo(id) ?? { via: null, rttMs: null }
    // For a direct WireGuard path, reuse the round-trip time of the libp2p connection if that connection is direct too.
    // A relayed libp2p connection takes a different route, so in that case measure through WireGuard.
    if (kind === 'direct') {
      return {
        id,
        path: kind,
        rttMs: via === null ? rttMs : this.#shared.roundTrips.cachedRttMs(this.#rttKey, performance.now()),
      }
    }

    const udp = this.#tcpTunnel?.usesUdpRelay ?? false
    // Diagnose why traffic to the peer needs a relay. If WireGuard cannot reach the relaying machine directly either,
    // the likely cause is a local firewall that blocks WireGuard's UDP port.
    const pathToRelay = via === null || via === RENDEZVOUS ? null : this.#shared.kindOf(via)
    const isUdpWorking = udp && (pathToRelay === null || pathToRelay === 'direct')
    const obstacle = this.#relayReason === 'blocked' ? diagnoseObstacle(via, isUdpWorking) : this.#relayReason
    return { id, path: kind, rttMs, relay: { via, udp, rttMs, obstacle } }
  }

  /**
   * Triggers a WireGuard handshake when `session` changes, which means that the peer has rebooted and lost its keys.
   * The peer cannot always reconnect by itself: if its clock is behind (no RTC battery), WireGuard rejects its
   * handshakes as replays, and the path stays down for up to 3½ minutes. This method sends a data packet, because
   * WireGuard starts a handshake 15 s after unanswered data, but not after unanswered keepalives.
   */
  updateSession(session: string | null, isUp: boolean): void {
    const previousSession = this.#session ?? session
    this.#session = session
    // A restarted peer may have given up a network on purpose.
    if (previousSession !== session) this.preferred = new PreferredPath()
    if (isUp && previousSession !== session) {
      isUdpRefused(this.peer.address, DISCARD_PORT).catch(() => undefined)
    }
  }

  accept(stream: Parameters<PeerTunnel['accept']>[0], network: TunnelNetwork): void {
    void this.#ensureTunnel(network).accept(stream)
  }

  /** Resets the endpoint, health and MTU state for this peer after the WireGuard interface has disappeared. */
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

  get #tcpTunnel(): TcpTunnel | null {
    return this.#tunnel?.tcpTunnel ?? null
  }

  async #probeBetterEndpoints(now: number): Promise<void> {
    const { network, probes } = this.#shared
    if (network === null) return

    this.#nextProbeAt = Number.POSITIVE_INFINITY
    try {
      const answering = await probes.firstAnswering(network, this.peer, this.preferred.betterEndpoints)
      const move = this.preferred.recordProbe(answering, performance.now())
      if (move !== null) await this.#options.move(this, move)
    } catch (error) {
      this.#options.log('warn', 'mesh.path.move-failed', { id: this.peer.id, message: errorText(error) })
    }
    this.#nextProbeAt = now + BETTER_PATH_PROBE_INTERVAL_MS
  }

  /** Opens the TCP tunnel if the peer needs it, starts hole punching when it is due, and closes an idle tunnel. */
  #updateTunnel(health: PathHealth, usesTunnel: boolean, now: number): void {
    const { tunnelNetwork } = this.#shared
    const tcpTunnel = this.#tcpTunnel
    const isUnreachable = health.path === 'none' && now - health.since >= TUNNEL_AFTER_MS
    const isUnanswered = isUnresponsive(health)

    if (tcpTunnel?.isOpen !== true && (usesTunnel || isUnreachable || isUnanswered)) {
      if (tunnelNetwork !== null) this.#ensureTunnel(tunnelNetwork).ensureOpen(now)
    } else if (tcpTunnel?.isOpen === true && isPunchingDue(health, now)) {
      this.#health = afterPunching(health, now)
      if (this.#tunnel?.isInitiator === true) this.#ensurePunching(tcpTunnel).begin()
      // Only the machine with the smaller ID, here the peer, may start hole punching. Ask the peer to start, because it
      // may not have noticed that the direct path broke, for example when its router got a new public IP.
      else if (isUnanswered || health.failures === 0) tcpTunnel.send({ kind: 'please' })
    } else if (health.path === 'direct' && tcpTunnel?.isIdle(now) === true) {
      this.endTunnel()
    }
  }

  #describeRoute(kind: PathKind, endpoint: string | null, reason: string): DatagramRoute {
    if (kind !== 'relayed') return { by: kind, endpoint, via: null, why: reason, obstacle: null }
    const by = this.#tcpTunnel?.usesUdpRelay === true ? 'relay' : 'tcp'
    const via = this.#shared.network?.routeTo(this.peer.id)?.via ?? null
    return { by, endpoint, via, why: reason, obstacle: this.#relayReason }
  }

  #logPathChange(kind: PathKind, observed: WireguardPeer | null): void {
    const event = `mesh.path.${kind === 'none' ? 'lost' : kind}`
    this.#options.count(event)
    this.#options.log('info', event, { id: this.peer.id, endpoint: observed?.endpoint ?? null })
  }

  #ensureTunnel(network: TunnelNetwork): PeerTunnel {
    if (this.#tunnel !== null && !this.#tunnel.isClosed) return this.#tunnel

    const { id } = this.peer
    const { wireguardPort, count, log, requestPoll } = this.#options
    const tunnel: PeerTunnel = new PeerTunnel(id, {
      network,
      wireguardPort,
      count,
      onControlMessage: (message) => {
        const tcpTunnel = this.#tcpTunnel
        if (tcpTunnel === null) return
        if (message.kind !== 'please') this.#ensurePunching(tcpTunnel).handleMessage(message)
        else if (tunnel.isInitiator) this.#ensurePunching(tcpTunnel).begin()
      },
      onChange: () => {
        // Hole punching is coordinated over the TCP tunnel, so stop it when the tunnel closes. Keep the `#punching`
        // object, because it holds the rate limit on attempts, which a flapping tunnel would otherwise reset.
        if (this.#tcpTunnel?.isOpen !== true) this.#punching?.stop()
        requestPoll()
      },
      onUdp: (isUdpWorking) => {
        const event = isUdpWorking ? 'mesh.lane.open' : 'mesh.lane.lost'
        count(event)
        log('info', event, { id })
        // If UDP through the relay has stopped working, the relay may be down. The libp2p connection to the peer uses
        // the same relay, so probe that connection.
        if (!isUdpWorking) this.#shared.network?.suspect(id)
        requestPoll()
      },
      onFailed: () => this.#shared.onUnconnected(this),
    })
    this.#tunnel = tunnel
    return tunnel
  }

  #ensurePunching(tcpTunnel: TcpTunnel): HolePunching {
    this.#punching ??= new HolePunching(
      tcpTunnel,
      this.#endpointControl(),
      () => this.#candidates.slice(0, PUNCHED_ENDPOINTS_MAX),
      (result) => this.#onPunchingFinished(result),
    )
    return this.#punching
  }

  #endpointControl(): EndpointControl {
    const { id } = this.peer
    const { setEndpoint, endpoint } = this.#options
    return {
      probe: async (endpoints, tunnelEndpoint) => {
        for (const candidate of endpoints) {
          await setEndpoint(id, candidate, true)
          await sleep(PUNCH_PROBE_DELAY_MS)
        }
        await setEndpoint(id, tunnelEndpoint, false)
      },
      answer: () => setEndpoint(id, null, true),
      endpoint: () => endpoint(id),
    }
  }

  #onPunchingFinished({ direct, heard }: PunchingResult): void {
    const { id } = this.peer
    // Check the NATs on both sides. Null stands for this machine.
    const isSymmetric = [null, id].some((machine) => this.#shared.natOf(machine) === 'symmetric')
    const localIps = addressesOn((name) => name !== this.#options.interfaceName && !isVirtualOrTunnel(name))
    const hasNoCommonIpVersion = !heard && !haveCommonIpVersion(this.#candidates, localIps)
    if (hasNoCommonIpVersion) this.#relayReason = 'ip-version'
    else if (isSymmetric) this.#relayReason = 'symmetric-nat'
    else this.#relayReason = heard ? 'one-way' : 'blocked'

    this.#options.count(direct ? 'mesh.search.direct' : 'mesh.search.vain')
    this.#options.log('debug', 'mesh.search', { id, direct, heard })
    this.#options.requestPoll()
  }
}

/**
 * Returns the likely reason why two machines have no direct path. If UDP through their relay works, UDP is not
 * blocked, so their NAT routers are the cause. Otherwise a firewall blocks UDP, either at the rendezvous server or at
 * one of the machines.
 */
function diagnoseObstacle(
  via: ObservedRelayState['via'],
  isUdpWorking: boolean,
): ObservedRelayState['obstacle'] {
  if (isUdpWorking) return 'routers'
  return via === RENDEZVOUS ? 'rendezvous' : 'blocked'
}
