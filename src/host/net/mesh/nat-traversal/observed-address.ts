/** Learns this machine's public WireGuard endpoint from other members, as with STUN, for hole punching. */
import type { Multiaddr } from '@multiformats/multiaddr'
import * as z from 'zod'
import type { NodeId } from '../../../../core/base/ids.ts'
import type { Event } from '../../../../core/events.ts'
import { RateLimit } from '../../../base/rate-limit.ts'
import { coalescedSleep } from '../../../base/shared-timer.ts'
import { ipOf } from '../../p2p/addresses/addresses.ts'
import { jsonCodec } from '../../p2p/streams/typed-stream.ts'
import type { Network } from '../../p2p/types.ts'
import { type RequestType, respond, sendRequest, viaPeer } from '../../rpc/exchange.ts'
import { addressesEvent, endpointsAt } from '../endpoints.ts'
import type { Mesh } from '../mesh.ts'
import { hostOfEndpoint } from '../usable-peers.ts'
import { parseEndpoint } from '../wg.ts'
import {
  KEPT_MS,
  type NatType,
  NO_PUBLIC_ENDPOINTS,
  type ObservedEndpoint,
  ObservedEndpoints,
  publicEndpoints,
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
  moved(addresses: readonly Multiaddr[]): void
  seenAt(ip: string): void
  /** Records the `ip:port` at which each rendezvous server, keyed by peer ID, sees this machine. */
  sighted(observedEndpoints: ReadonlyMap<string, string>): void
  join(network: Pick<Network, 'streams' | 'connected' | 'dialledAt'>): Promise<void>
  isAt(ip: string): boolean
  /** Returns the NAT type of a peer, or of this machine if `peer` is null. */
  natOf(peer: NodeId | null): NatType | null
  stop(): void
}

export function watchObservedAddress(
  mesh: Pick<Mesh, 'endpoints' | 'isUnwanted' | 'facts'>,
  meshPort: number,
  onAddresses: (event: Event) => void,
): ObservedAddressWatch {
  const stopping = new AbortController()
  const peerNatTypes = new Map<NodeId, NatType | null>()
  const observations = new ObservedEndpoints()
  const changeRateLimit = new RateLimit(CHANGES_PER_SECOND, CHANGES_BURST, performance.now())
  let advertised = NO_PUBLIC_ENDPOINTS
  const observers = new Observers()
  let addresses: readonly Multiaddr[] = []
  /** Maps this machine's former endpoints to the time until which peers may still report them. */
  const formerEndpoints = new Map<string, number>()
  let seenIp: string | null = null
  const announce = (): void => onAddresses(addressesEvent(addresses, meshPort, advertised.endpoints))
  let cached = { at: Number.NEGATIVE_INFINITY, seen: mesh.endpoints() }

  const observedEndpointOf = async (peer: NodeId): Promise<string | undefined> => {
    const ageMs = performance.now() - cached.at
    if (ageMs > CACHE_TTL_MS || (ageMs > CACHE_MISS_TTL_MS && !(await cached.seen).has(peer))) {
      cached = { at: performance.now(), seen: mesh.endpoints() }
    }
    return (await cached.seen).get(peer)
  }

  const answerQuery = async (
    from: NodeId,
    peerNatType: NatType | null,
    { dialledAt }: Pick<Network, 'dialledAt'>,
  ): Promise<z.infer<typeof responseSchema>> => {
    peerNatTypes.set(from, peerNatType)
    const endpoint = await observedEndpointOf(from)
    const isValid = endpoint !== undefined && parseEndpoint(endpoint, null) !== null
    const address = dialledAt(from)
    const dialled = address === null ? null : ipOf(address)
    return { nat: advertised.nat, endpoint: isValid ? endpoint : null, dialled }
  }

  const queryPeer = async (
    peer: NodeId,
    { streams }: Pick<Network, 'streams'>,
  ): Promise<ObservedEndpoint> => {
    const response = await sendRequest(
      viaPeer(streams, peer),
      OBSERVED_ADDRESS,
      { nat: advertised.nat },
      stopping.signal,
    )

    peerNatTypes.set(peer, response.nat)
    const endpoint = response.endpoint === null ? null : parseEndpoint(response.endpoint, null)
    return { endpoint, dialled: response.dialled }
  }

  const queryPeers = async (peers: readonly NodeId[], network: Pick<Network, 'streams'>): Promise<void> => {
    const answers = await Promise.all(
      peers.map(async (peer) => ({ peer, observation: await queryPeer(peer, network).catch(() => null) })),
    )

    const now = performance.now()
    for (const { peer, observation } of answers) {
      if (observation !== null) observations.add(peer, observation, now)
      if (observation?.endpoint != null) observers.saw(peer)
    }
    updateEndpoints(now)
  }

  const updateEndpoints = (now: number): void => {
    for (const [endpoint, expiresAt] of formerEndpoints)
      if (now >= expiresAt) formerEndpoints.delete(endpoint)
    const localEndpoints = new Set([...endpointsAt(addresses, meshPort), ...formerEndpoints.keys()])
    const { endpoints, nat } = publicEndpoints(observations.all(now), localEndpoints, meshPort, seenIp)

    const isNew = endpoints.join() !== advertised.endpoints.join() && changeRateLimit.take(1, now)
    advertised = { endpoints: isNew ? endpoints : advertised.endpoints, nat }
    if (!isNew) return
    observers.restart()
    announce()
  }

  const directPeers = (): ReadonlySet<NodeId> =>
    new Set(mesh.facts().peers.flatMap(({ id, path }) => (path === 'direct' ? id : [])))

  const waitForNextRound = async (): Promise<void> => {
    const hasPath = (): boolean => directPeers().size > 0
    const deadline = performance.now() + QUERY_INTERVAL_MS
    if (!observers.isEager || hasPath()) {
      await coalescedSleep(QUERY_INTERVAL_MS, stopping.signal)
    } else {
      while (performance.now() < deadline && !stopping.signal.aborted && !hasPath()) {
        await coalescedSleep(FIRST_PATH_POLL_INTERVAL_MS, stopping.signal)
      }
    }
  }

  const run = async (network: Pick<Network, 'streams' | 'connected'>): Promise<void> => {
    let lastPeers = ''
    while (!stopping.signal.aborted) {
      const peers = network.connected()
      for (const peer of peerNatTypes.keys()) if (!peers.includes(peer)) peerNatTypes.delete(peer)

      const currentPeers = peers.toSorted().join()
      // If no peer has told us our public endpoint yet, start asking again whenever the set of peers changes. Once the
      // endpoint is known, ignore such changes, because they happen constantly in a large cluster.
      if (currentPeers !== lastPeers && observations.all(performance.now()).length === 0) observers.restart()
      lastPeers = currentPeers

      const isBehindNat = advertised.endpoints.length > 0 || advertised.nat !== null
      const selectedPeers = mesh.isUnwanted() ? [] : observers.next(peers, isBehindNat, directPeers())
      if (selectedPeers.length > 0) await queryPeers(selectedPeers, network)
      await waitForNextRound()
    }
  }

  return {
    moved: (newAddresses) => {
      // Remember the previous local addresses, because peers keep reporting for a while that they see us there. muster
      // would otherwise mistake such an address for our NAT's public address, and advertise an endpoint that is dead.
      for (const endpoint of endpointsAt(addresses, meshPort)) {
        formerEndpoints.set(endpoint, performance.now() + KEPT_MS)
      }
      for (const endpoint of endpointsAt(newAddresses, meshPort)) formerEndpoints.delete(endpoint)

      addresses = newAddresses
      observers.restart()
      announce()
    },
    seenAt: (ip) => {
      seenIp = ip
      updateEndpoints(performance.now())
    },
    sighted: (observedEndpoints) => {
      const now = performance.now()
      for (const [observer, endpoint] of observedEndpoints) {
        observations.add(observer, { endpoint: parseEndpoint(endpoint, null), dialled: null }, now)
      }
      updateEndpoints(now)
    },
    async join(network) {
      await network.streams.handle(OBSERVED_ADDRESS.protocol, OBSERVED_ADDRESS.streamsMax, (from, stream) => {
        void respond(stream, OBSERVED_ADDRESS, ({ nat: peerNatType }) =>
          answerQuery(from, peerNatType, network),
        )
      })
      void run(network)
    },
    isAt: (ip) => advertised.endpoints.some((endpoint) => hostOfEndpoint(endpoint) === ip),
    natOf: (peer) => (peer === null ? advertised.nat : (peerNatTypes.get(peer) ?? null)),
    stop: () => stopping.abort(),
  }
}
