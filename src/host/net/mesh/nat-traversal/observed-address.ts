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

const ROUND_MS = 3_000
/** The advertised public endpoints change at most once in five minutes, because every member reacts to each change. */
const CHANGES_PER_SECOND = 1 / 300
const CHANGES_AT_ONCE = 3
/** How long the peers' WireGuard endpoints are cached, because many peers may ask at once and a refresh runs `wg`. */
const CACHE_MS = 1_000
/** The shorter lifetime of the cached `wg show` output that applies when a lookup finds no endpoint for a peer. */
const CACHE_MISS_MS = 200
const FIRST_PATH_MS = 200

const nat = z.enum(['steady', 'symmetric']).nullable().catch(null)
const questionSchema = z.object({ nat })
const answerSchema = z.object({
  nat,
  endpoint: z.string().max(64).nullable(),
  dialled: z.union([z.ipv4(), z.ipv6()]).nullable(),
})
const OBSERVED_ADDRESS: RequestType<z.infer<typeof questionSchema>, z.infer<typeof answerSchema>> = {
  protocol: '/muster/seen/1',
  codec: jsonCodec({ frameBytesMax: 512 }),
  request: questionSchema,
  response: answerSchema,
  streamsMax: 2,
  timeoutMs: 5_000,
}

export interface ObservedAddressWatch {
  moved(addresses: readonly Multiaddr[]): void
  seenAt(ip: string): void
  /** Records the `ip:port` at which each rendezvous server, keyed by peer ID, sees this machine. */
  sighted(seen: ReadonlyMap<string, string>): void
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
  const ending = new AbortController()
  const nats = new Map<NodeId, NatType | null>()
  const observations = new ObservedEndpoints()
  const changes = new RateLimit(CHANGES_PER_SECOND, CHANGES_AT_ONCE, performance.now())
  let outside = NO_PUBLIC_ENDPOINTS
  const observers = new Observers()
  let addresses: readonly Multiaddr[] = []
  /** Maps this machine's former endpoints to the time until which peers may still report them. */
  const former = new Map<string, number>()
  let seenIp: string | null = null
  const announce = (): void => onAddresses(addressesEvent(addresses, meshPort, outside.endpoints))
  let cached = { at: Number.NEGATIVE_INFINITY, seen: mesh.endpoints() }

  const endpointSeenOf = async (peer: NodeId): Promise<string | undefined> => {
    const ageMs = performance.now() - cached.at
    if (ageMs > CACHE_MS || (ageMs > CACHE_MISS_MS && !(await cached.seen).has(peer))) {
      cached = { at: performance.now(), seen: mesh.endpoints() }
    }
    return (await cached.seen).get(peer)
  }

  const observationOf = async (
    from: NodeId,
    theirs: NatType | null,
    { dialledAt }: Pick<Network, 'dialledAt'>,
  ): Promise<z.infer<typeof answerSchema>> => {
    nats.set(from, theirs)
    const endpoint = await endpointSeenOf(from)
    const isValid = endpoint !== undefined && parseEndpoint(endpoint, null) !== null
    const address = dialledAt(from)
    const dialled = address === null ? null : ipOf(address)
    return { nat: outside.nat, endpoint: isValid ? endpoint : null, dialled }
  }

  const askPeer = async (peer: NodeId, { streams }: Pick<Network, 'streams'>): Promise<ObservedEndpoint> => {
    const response = await sendRequest(
      viaPeer(streams, peer),
      OBSERVED_ADDRESS,
      { nat: outside.nat },
      ending.signal,
    )
    nats.set(peer, response.nat)
    const endpoint = response.endpoint === null ? null : parseEndpoint(response.endpoint, null)
    return { endpoint, dialled: response.dialled }
  }

  const askSome = async (peers: readonly NodeId[], network: Pick<Network, 'streams'>): Promise<void> => {
    const answers = await Promise.all(
      peers.map(async (peer) => ({ peer, observation: await askPeer(peer, network).catch(() => null) })),
    )
    const now = performance.now()
    for (const { peer, observation } of answers) {
      if (observation !== null) observations.add(peer, observation, now)
      if (observation?.endpoint != null) observers.saw(peer)
    }
    updateEndpoints(now)
  }

  const updateEndpoints = (now: number): void => {
    for (const [endpoint, until] of former) if (now >= until) former.delete(endpoint)
    const own = new Set([...endpointsAt(addresses, meshPort), ...former.keys()])
    const { endpoints, nat } = publicEndpoints(observations.all(now), own, meshPort, seenIp)
    const isNew = endpoints.join() !== outside.endpoints.join() && changes.take(1, now)
    outside = { endpoints: isNew ? endpoints : outside.endpoints, nat }
    if (!isNew) return
    observers.restart()
    announce()
  }

  const direct = (): ReadonlySet<NodeId> =>
    new Set(mesh.facts().peers.flatMap(({ id, path }) => (path === 'direct' ? id : [])))

  const untilNextRound = async (): Promise<void> => {
    const hasPath = (): boolean => direct().size > 0
    const until = performance.now() + ROUND_MS
    if (!observers.isEager || hasPath()) {
      await coalescedSleep(ROUND_MS, ending.signal)
    } else {
      while (performance.now() < until && !ending.signal.aborted && !hasPath()) {
        await coalescedSleep(FIRST_PATH_MS, ending.signal)
      }
    }
  }

  const run = async (network: Pick<Network, 'streams' | 'connected'>): Promise<void> => {
    let lastPeers = ''
    while (!ending.signal.aborted) {
      const peers = network.connected()
      for (const peer of nats.keys()) if (!peers.includes(peer)) nats.delete(peer)
      const now = peers.toSorted().join()
      // If no peer has told us our public endpoint yet, start asking again whenever the set of peers changes. Once the
      // endpoint is known, ignore such changes, because they happen constantly in a large cluster.
      if (now !== lastPeers && observations.all(performance.now()).length === 0) observers.restart()
      lastPeers = now
      const hasRouter = outside.endpoints.length > 0 || outside.nat !== null
      const asked = mesh.isUnwanted() ? [] : observers.next(peers, hasRouter, direct())
      if (asked.length > 0) await askSome(asked, network)
      await untilNextRound()
    }
  }

  return {
    moved: (own) => {
      // Remember the previous local addresses, because peers keep reporting for a while that they see us there. muster
      // would otherwise mistake such an address for our NAT's public address, and advertise an endpoint that is dead.
      for (const endpoint of endpointsAt(addresses, meshPort)) {
        former.set(endpoint, performance.now() + KEPT_MS)
      }
      for (const endpoint of endpointsAt(own, meshPort)) former.delete(endpoint)
      addresses = own
      observers.restart()
      announce()
    },
    seenAt: (ip) => {
      seenIp = ip
      updateEndpoints(performance.now())
    },
    sighted: (seen) => {
      const now = performance.now()
      for (const [observer, endpoint] of seen) {
        observations.add(observer, { endpoint: parseEndpoint(endpoint, null), dialled: null }, now)
      }
      updateEndpoints(now)
    },
    async join(network) {
      await network.streams.handle(OBSERVED_ADDRESS.protocol, OBSERVED_ADDRESS.streamsMax, (from, stream) => {
        void respond(stream, OBSERVED_ADDRESS, ({ nat: theirs }) => observationOf(from, theirs, network))
      })
      void run(network)
    },
    isAt: (ip) => outside.endpoints.some((endpoint) => hostOfEndpoint(endpoint) === ip),
    natOf: (peer) => (peer === null ? outside.nat : (nats.get(peer) ?? null)),
    stop: () => ending.abort(),
  }
}
