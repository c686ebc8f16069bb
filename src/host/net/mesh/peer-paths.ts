/** Holds the mesh paths to all peers and the state that those paths share. */
import type { Stream } from '@libp2p/interface'
import type { NodeId } from '../../../core/base/ids.ts'
import type { MeshSpec, ObservedMeshState, PathKind } from '../../../core/plan/specs.ts'
import { RateLimit } from '../../base/rate-limit.ts'
import { RoundTrips } from '../p2p/latency/round-trips.ts'
import { answersTcp } from '../reachability.ts'
import { TUNNEL_PROTOCOL, TUNNEL_STREAMS_MAX, type TunnelNetwork } from './nat-traversal/peer-tunnel.ts'
import {
  type NatTypeOf,
  PeerPath,
  type PeerPathOptions,
  type RouteChange,
  type SharedPathState,
} from './peer-path.ts'
import { EndpointProbes } from './preferred-path/endpoint-probes.ts'
import type { UsablePeer } from './usable-peers.ts'

/**
 * The rate limit for dialling peers in order to open tunnels. Without it, a machine would dial every member of a large
 * cluster after a power cut, although most paths recover without a tunnel.
 */
const DIALS_PER_SECOND = 1
const DIALS_BURST = 32

export class PeerPaths implements SharedPathState {
  readonly #options: PeerPathOptions
  #paths: ReadonlyMap<NodeId, PeerPath> = new Map()
  readonly #dialRateLimit = new RateLimit(DIALS_PER_SECOND, DIALS_BURST, performance.now())
  /**
   * Whether TCP tunnels may be opened. Tunnels deliver datagrams to WireGuard's local UDP port, so this is false until
   * WireGuard has bound that port. Otherwise another program could receive the datagrams.
   */
  #mayTunnel = false
  network: TunnelNetwork | null = null
  natOf: NatTypeOf = () => null
  readonly probes = new EndpointProbes(() => this.#options.requestPoll())
  readonly roundTrips: SharedPathState['roundTrips']

  constructor(options: PeerPathOptions) {
    this.#options = options
    this.roundTrips = new RoundTrips(async ({ address }) => {
      // Measure the round trip by connecting to a closed TCP port, which the peer's kernel answers at once with a
      // reset.
      if (!(await answersTcp(address, options.wireguardPort))) throw new Error('nobody answers')
    })
  }

  get all(): readonly PeerPath[] {
    return [...this.#paths.values()]
  }

  pathTo(peer: NodeId): PeerPath | null {
    return this.#paths.get(peer) ?? null
  }

  kindOf(peer: NodeId): PathKind | null {
    return this.pathTo(peer)?.kind ?? null
  }

  get tunnelNetwork(): TunnelNetwork | null {
    return this.#mayTunnel ? this.network : null
  }

  get connected(): readonly NodeId[] {
    return this.network?.connected() ?? []
  }

  get isDoubtful(): boolean {
    return this.all.some((path) => path.isDoubtful)
  }

  get punchAt(): number {
    return Math.min(...this.all.map((path) => path.punchAt), Number.POSITIVE_INFINITY)
  }

  get changes(): ReadonlyMap<NodeId, readonly RouteChange[]> {
    return new Map([...this.#paths].map(([id, path]) => [id, path.changes]))
  }

  /** Reports a peer's path when the mesh is disabled, using the round-trip time of the libp2p connection. */
  observedWithoutMesh(id: NodeId): ObservedMeshState['peers'][number] {
    const { via, rttMs } = this.network?.routeTo(id) ?? { via: null, rttMs: null }
    return { id, path: 'direct', rttMs: via === null ? rttMs : null }
  }

  async join(network: TunnelNetwork, natOf: NatTypeOf): Promise<void> {
    this.network = network
    this.natOf = natOf

    const accept = (from: NodeId, stream: Stream): void => {
      const path = this.#mayTunnel ? this.pathTo(from) : null
      path?.accept(stream, network)
      if (path !== null) return
      this.#options.count('mesh.relay.stranger')
      stream.abort(new Error('not a member of the mesh'))
    }

    await network.streams.handle(TUNNEL_PROTOCOL, TUNNEL_STREAMS_MAX, accept)
    await this.probes.serve(network, (id) => this.pathTo(id)?.peer)
  }

  /** Replaces the set of peers. A peer whose key or address has changed is treated as a new machine. */
  setPeers(peers: readonly UsablePeer[], spec: MeshSpec): void {
    const sessions = new Map(spec.peers.map(({ id, session }) => [id, session]))
    const previousPaths = this.#paths
    this.#paths = new Map(
      peers.map((peer) => {
        const existing = previousPaths.get(peer.id)
        const isSame = existing?.peer.publicKey === peer.publicKey && existing.peer.address === peer.address
        const path = isSame
          ? existing
          : new PeerPath(peer, sessions.get(peer.id) ?? null, this.#options, this)
        path.peer = peer
        return [peer.id, path]
      }),
    )

    for (const [id, path] of previousPaths) if (this.#paths.get(id) !== path) path.endTunnel()
  }

  allowTunnels(mayTunnel: boolean): void {
    this.#mayTunnel = mayTunnel
    if (!mayTunnel) for (const path of this.all) path.endTunnel()
  }

  /**
   * Called when a TCP tunnel to a peer could not be opened, usually for lack of a libp2p connection. Queues the peer,
   * and dials as many queued peers as the rate limit allows, longest waiting first.
   */
  onUnconnected(path: PeerPath): void {
    const now = performance.now()
    path.unconnectedSince ??= now

    const waiting = this.all.flatMap((candidate) =>
      candidate.unconnectedSince === null ? [] : [{ path: candidate, since: candidate.unconnectedSince }],
    )
    for (const { path: waitingPath } of waiting.sort((a, b) => a.since - b.since)) {
      if (!this.#dialRateLimit.take(1, now)) return
      waitingPath.unconnectedSince = null
      this.network?.dial(waitingPath.peer.id, [])
    }
  }

  stop(): void {
    this.allowTunnels(false)
    this.network = null
  }
}
