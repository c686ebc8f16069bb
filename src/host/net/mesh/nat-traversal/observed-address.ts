/** Learns this machine's public WireGuard endpoint from other members, as with STUN, for hole punching. */
import type { Multiaddr } from '@multiformats/multiaddr'
import * as z from 'zod'
import { errorText } from '../../../../core/base/error-text.ts'
import type { NodeId } from '../../../../core/base/ids.ts'
import type { Event } from '../../../../core/events.ts'
import type { WriteLog } from '../../../base/log/log.ts'
import { RateLimit } from '../../../base/rate-limit.ts'
import { coalescedSleep } from '../../../base/shared-timer.ts'
import { ipOf } from '../../p2p/addresses/addresses.ts'
import { jsonCodec } from '../../p2p/streams/typed-stream.ts'
import type { Network } from '../../p2p/types.ts'
import { type RequestType, respond, sendRequest, viaPeer } from '../../rpc/exchange.ts'
import { buildAddressesEvent, buildMeshEndpoints } from '../endpoints.ts'
import type { Mesh } from '../mesh.ts'
import { hostOfEndpoint } from '../usable-peers.ts'
import { parseEndpoint } from '../wg.ts'
import {
  derivePublicEndpoints,
  type NatType,
  NO_PUBLIC_ENDPOINTS,
  OBSERVATION_TTL_MS,
  type ObservedEndpoint,
  ObservedEndpoints,
} from './observed-endpoints.ts'
import { Observers } from './observers.ts'

const QUERY_INTERVAL_MS = 3_000
/** The advertised public endpoints change at most once in five minutes, because every member reacts to each change. */
const CHANGES_PER_SECOND = 1 / 300
const CHANGES_BURST = 3
/** How long the peers' WireGuard endpoints are cached, because many peers may ask at once and a refresh runs `wg`. */
const CACHE_TTL_MS = 1_000
/** The shorter lifetime of the cached `wg show` output that applies when a lookup finds no endpoint for a peer. */
const CACHE_MISS_TTL_MS = 200
const FIRST_PATH_POLL_INTERVAL_MS = 200

const natTypeSchema = z.enum(['steady', 'symmetric']).nullable().catch(null)
const requestSchema = z.object({ nat: natTypeSchema })
const responseSchema = z.object({
  nat: natTypeSchema,
  endpoint: z.string().max(64).nullable(),
  dialled: z.union([z.ipv4(), z.ipv6()]).nullable(),
})
const OBSERVED_ADDRESS: RequestType<z.infer<typeof requestSchema>, z.infer<typeof responseSchema>> = {
  protocol: '/muster/seen/1',
  codec: jsonCodec({ frameBytesMax: 512 }),
  request: requestSchema,
  response: responseSchema,
  streamsMax: 2,
  timeoutMs: 5_000,
}

export interface ObservedAddressWatch {
  setLocalAddresses(addresses: readonly Multiaddr[]): void
  setPublicIp(ip: string): void
  /** Records the `ip:port` at which each rendezvous server, keyed by peer ID, sees this machine. */
  recordObservations(observedEndpoints: ReadonlyMap<string, string>): void
  join(network: Pick<Network, 'streams' | 'connected' | 'dialledAt'>): Promise<void>
  hasPublicIp(ip: string): boolean
  /** Returns the NAT type of a peer, or of this machine if `peer` is null. */
  natOf(peer: NodeId | null): NatType | null
  stop(): void
}

type MeshAccess = Pick<Mesh, 'endpoints' | 'isDisabled' | 'observedState'>

export function watchObservedAddress(
  mesh: MeshAccess,
  meshPort: number,
  onAddresses: (event: Event) => void,
  log: WriteLog,
): ObservedAddressWatch {
  return new ObservedAddressWatcher(mesh, meshPort, onAddresses, log)
}

/** The public members are arrow functions, because callers pass them on as callbacks. */
class ObservedAddressWatcher implements ObservedAddressWatch {
  readonly #mesh: MeshAccess
  readonly #meshPort: number
  readonly #onAddresses: (event: Event) => void
  readonly #log: WriteLog
  readonly #stopping = new AbortController()
  readonly #peerNatTypes = new Map<NodeId, NatType | null>()
  readonly #observations = new ObservedEndpoints()
  readonly #observers = new Observers()
  readonly #changeRateLimit = new RateLimit(CHANGES_PER_SECOND, CHANGES_BURST, performance.now())
  /** Maps this machine's former endpoints to the time until which peers may still report them. */
  readonly #formerEndpoints = new Map<string, number>()
  #advertised = NO_PUBLIC_ENDPOINTS
  #localAddresses: readonly Multiaddr[] = []
  /** This machine's IP address as the rendezvous servers see it. */
  #publicIp: string | null = null
  #peerEndpoints: Promise<ReadonlyMap<NodeId, string>>
  #peerEndpointsReadAt = Number.NEGATIVE_INFINITY

  constructor(mesh: MeshAccess, meshPort: number, onAddresses: (event: Event) => void, log: WriteLog) {
    this.#mesh = mesh
    this.#meshPort = meshPort
    this.#onAddresses = onAddresses
    this.#log = log
    this.#peerEndpoints = mesh.endpoints()
  }

  readonly setLocalAddresses = (newAddresses: readonly Multiaddr[]): void => {
    // Remember the previous local addresses, because peers keep reporting for a while that they see us there. muster
    // would otherwise mistake such an address for our NAT's public address, and advertise an endpoint that is dead.
    for (const endpoint of buildMeshEndpoints(this.#localAddresses, this.#meshPort)) {
      this.#formerEndpoints.set(endpoint, performance.now() + OBSERVATION_TTL_MS)
    }
    for (const endpoint of buildMeshEndpoints(newAddresses, this.#meshPort)) {
      this.#formerEndpoints.delete(endpoint)
    }

    this.#localAddresses = newAddresses
    this.#observers.restart()
    this.#onAddresses(buildAddressesEvent(this.#localAddresses, this.#meshPort, this.#advertised.endpoints))
  }

  readonly setPublicIp = (ip: string): void => {
    this.#publicIp = ip
    this.#updateEndpoints(performance.now())
  }

  readonly recordObservations = (observedEndpoints: ReadonlyMap<string, string>): void => {
    const now = performance.now()
    for (const [observer, endpoint] of observedEndpoints) {
      this.#observations.add(observer, { endpoint: parseEndpoint(endpoint, null), dialled: null }, now)
    }
    this.#updateEndpoints(now)
  }

  readonly join: ObservedAddressWatch['join'] = async (network) => {
    await network.streams.handle(OBSERVED_ADDRESS.protocol, OBSERVED_ADDRESS.streamsMax, (from, stream) => {
      void respond(stream, OBSERVED_ADDRESS, ({ nat }) => this.#answerQuery(from, nat, network))
    })
    void this.#runQueryLoop(network)
  }

  readonly hasPublicIp = (ip: string): boolean =>
    this.#advertised.endpoints.some((endpoint) => hostOfEndpoint(endpoint) === ip)

  readonly natOf = (peer: NodeId | null): NatType | null =>
    peer === null ? this.#advertised.nat : (this.#peerNatTypes.get(peer) ?? null)

  readonly stop = (): void => this.#stopping.abort()

  /** Returns the source endpoint of a peer's WireGuard packets, from the cache if it is fresh enough. */
  async #observedEndpointOf(peer: NodeId): Promise<string | undefined> {
    const ageMs = performance.now() - this.#peerEndpointsReadAt
    if (ageMs > CACHE_TTL_MS || (ageMs > CACHE_MISS_TTL_MS && !(await this.#peerEndpoints).has(peer))) {
      this.#peerEndpointsReadAt = performance.now()
      this.#peerEndpoints = this.#mesh.endpoints()
    }
    return (await this.#peerEndpoints).get(peer)
  }

  /** Tells a peer at which addresses this machine sees it. */
  async #answerQuery(
    from: NodeId,
    peerNatType: NatType | null,
    { dialledAt }: Pick<Network, 'dialledAt'>,
  ): Promise<z.infer<typeof responseSchema>> {
    this.#peerNatTypes.set(from, peerNatType)

    const endpoint = await this.#observedEndpointOf(from)
    const isValid = endpoint !== undefined && parseEndpoint(endpoint, null) !== null
    const address = dialledAt(from)
    const dialled = address === null ? null : ipOf(address)
    return { nat: this.#advertised.nat, endpoint: isValid ? endpoint : null, dialled }
  }

  async #queryPeer(peer: NodeId, { streams }: Pick<Network, 'streams'>): Promise<ObservedEndpoint> {
    const request = { nat: this.#advertised.nat }
    const response = await sendRequest(
      viaPeer(streams, peer),
      OBSERVED_ADDRESS,
      request,
      this.#stopping.signal,
    )

    this.#peerNatTypes.set(peer, response.nat)
    const endpoint = response.endpoint === null ? null : parseEndpoint(response.endpoint, null)
    return { endpoint, dialled: response.dialled }
  }

  async #queryPeers(peers: readonly NodeId[], network: Pick<Network, 'streams'>): Promise<void> {
    const answers = await Promise.all(
      peers.map(async (peer) => ({
        peer,
        observation: await this.#queryPeer(peer, network).catch(() => null),
      })),
    )

    const now = performance.now()
    for (const { peer, observation } of answers) {
      if (observation !== null) this.#observations.add(peer, observation, now)
      if (observation?.endpoint != null) this.#observers.recordReport(peer)
    }
    this.#updateEndpoints(now)
  }

  /** Recomputes the public endpoints, and announces them if they changed and the rate limit allows it. */
  #updateEndpoints(now: number): void {
    for (const [endpoint, expiresAt] of this.#formerEndpoints) {
      if (now >= expiresAt) this.#formerEndpoints.delete(endpoint)
    }
    const localEndpoints = new Set([
      ...buildMeshEndpoints(this.#localAddresses, this.#meshPort),
      ...this.#formerEndpoints.keys(),
    ])

    const observations = this.#observations.all(now)
    const { endpoints, nat } = derivePublicEndpoints(
      observations,
      localEndpoints,
      this.#meshPort,
      this.#publicIp,
    )
    this.#advertised = { endpoints: this.#advertised.endpoints, nat }
    if (endpoints.join() === this.#advertised.endpoints.join()) return

    // Build the event first. It lists the interfaces, which can fail, and the change must then remain pending.
    const event = buildAddressesEvent(this.#localAddresses, this.#meshPort, endpoints)
    if (!this.#changeRateLimit.take(1, now)) return

    this.#advertised = { endpoints, nat }
    this.#observers.restart()
    this.#onAddresses(event)
  }

  #directPeers(): ReadonlySet<NodeId> {
    return new Set(this.#mesh.observedState().peers.flatMap(({ id, path }) => (path === 'direct' ? id : [])))
  }

  /** Waits for one query interval. Right after an address change, the first direct path ends the wait early. */
  async #waitForNextRound(): Promise<void> {
    const { signal } = this.#stopping
    const hasDirectPath = (): boolean => this.#directPeers().size > 0
    const deadline = performance.now() + QUERY_INTERVAL_MS

    if (!this.#observers.isEager || hasDirectPath()) {
      await coalescedSleep(QUERY_INTERVAL_MS, signal)
      return
    }
    while (performance.now() < deadline && !signal.aborted && !hasDirectPath()) {
      await coalescedSleep(FIRST_PATH_POLL_INTERVAL_MS, signal)
    }
  }

  async #runQueryLoop(network: Pick<Network, 'streams' | 'connected'>): Promise<void> {
    let previousPeersKey = ''
    while (!this.#stopping.signal.aborted) {
      const peers = network.connected()
      for (const peer of this.#peerNatTypes.keys()) if (!peers.includes(peer)) this.#peerNatTypes.delete(peer)

      // If no peer has told us our public endpoint yet, start asking again whenever the set of peers changes. Once the
      // endpoint is known, ignore such changes, because they happen constantly in a large cluster.
      const peersKey = peers.toSorted().join()
      if (peersKey !== previousPeersKey && this.#observations.all(performance.now()).length === 0) {
        this.#observers.restart()
      }
      previousPeersKey = peersKey

      const isBehindNat = this.#advertised.endpoints.length > 0 || this.#advertised.nat !== null
      const selectedPeers = this.#mesh.isDisabled()
        ? []
        : this.#observers.selectPeers(peers, isBehindNat, this.#directPeers())
      if (selectedPeers.length > 0) {
        // If the result cannot be announced, for example for lack of file descriptors, ask again in the next round.
        await this.#queryPeers(selectedPeers, network).catch((error: unknown) => {
          this.#log('warn', 'mesh.not-announced', { message: errorText(error) })
          this.#observers.restart()
        })
      }
      await this.#waitForNextRound()
    }
  }
}
