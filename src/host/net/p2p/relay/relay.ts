/**
 * Connects peers that cannot dial each other through any member that reaches both. The normal handshake runs end to
 * end, so the relay sees only ciphertext and blocked peers are still rejected.
 *
 * @libp2p/circuit-relay-v2 is not used because it has no backpressure (4.2.13, `createLimitedRelay`): without its 128
 * KiB data limit, a fast sender fills the relay's memory.
 */
import type { Connection, Stream, Upgrader } from '@libp2p/interface'
import { peerIdFromString } from '@libp2p/peer-id'
import type { Multiaddr } from '@multiformats/multiaddr'
import { RENDEZVOUS } from '../../../../core/plan/orders.ts'
import { asError } from '../../../base/as-error.ts'
import { UdpRelay } from '../../mesh/nat-traversal/udp-relay.ts'
import { openUdpRelaySockets, type UdpRelaySockets } from '../../mesh/nat-traversal/udp-relay-sockets.ts'
import { issueTicket, requestTicket, TICKET_REQUEST } from '../../mesh/nat-traversal/udp-relay-tickets.ts'
import { streamLimits } from '../../rpc/exchange.ts'
import type { PeerStore } from '../dialling/peer-store.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import type { Swarm } from '../swarm.ts'
import { RELAYED_MAX, RelayBudget } from './relay-budget.ts'
import type { RelayNeighbours } from './relay-candidates.ts'
import { type Relay, type RendezvousRelay, startRelayDialling } from './relay-dialling.ts'
import { startRelayLatency } from './relay-latency.ts'
import {
  acceptOrReject,
  RELAY_PROTOCOL,
  RELAYED_PROTOCOL,
  relayStream,
  requestRelay,
} from './relay-protocol.ts'
import { replaceRelays } from './relay-replacement.ts'
import { peerIdSchema } from './relay-requests.ts'
import { RelayedConnection, relayedAddress, relayOf, rendezvousAddress } from './relayed-connection.ts'

const STREAMS_MAX = 64
const UPGRADE_TIMEOUT_MS = 10_000

interface RelayOptions extends RelayNeighbours {
  readonly node: Swarm
  readonly targets: PeerStore
  readonly isGreeting: (ip: string) => boolean
  readonly isOverTcp: (peer: string) => boolean
  readonly count: NetworkCallbacks['count']
}

export async function startRelay(options: RelayOptions): Promise<Relay> {
  const { node, connections, isBlocked, count } = options
  const upgrader: Upgrader = node.services.upgrader
  const budget = new RelayBudget()
  let carriedCount = 0
  const udpRelay = new UdpRelay({ allowance: budget, perOwner: STREAMS_MAX, isBlocked, count })
  let sockets: UdpRelaySockets | null = null
  let rendezvous: RendezvousRelay | null = null

  /** Handles a request to act as the relay between two peers. */
  const serveRelay = async (stream: Stream, from: Connection): Promise<void> => {
    const isCarried = await relayStream(stream, (peerId) => {
      const target = from.direct ? connections.direct(peerIdFromString(peerId).toString()) : null
      if (target === null) return 'absent'
      if (carriedCount >= RELAYED_MAX) return 'full'
      carriedCount += 1
      const pair = [from.remotePeer, target.remotePeer].map(String).sort().join()
      return {
        to: target,
        from: from.remotePeer.toString(),
        share: budget.share(pair),
        ended: () => {
          carriedCount -= 1
        },
      }
    })
    if (isCarried) count('network.relay.carried')
  }

  /** Accepts a stream that a relay offers, and treats it like an incoming TCP connection. */
  const acceptRelayed = async (stream: Stream, relay: Connection): Promise<void> => {
    await acceptOrReject(stream, async (offer, signal) => {
      const peer = await offer.receive(peerIdSchema, signal)
      if (!relay.direct || isBlocked(relay.remotePeer.toString()) || isBlocked(peer)) return 'no'
      const address = relayedAddress(relay.remotePeer.toString(), peer)
      return () => void upgrade(offer.frames.unwrap(), address).catch(() => undefined)
    })
  }

  const upgrade = async (stream: Stream, address: Multiaddr): Promise<void> => {
    const rawConnection = new RelayedConnection(stream, address)
    const options = { signal: AbortSignal.timeout(UPGRADE_TIMEOUT_MS) }
    try {
      if (stream.direction === 'inbound') await upgrader.upgradeInbound(rawConnection, options)
      else await upgrader.upgradeOutbound(rawConnection, options)
    } catch (error) {
      rawConnection.abort(asError(error))
      throw error
    }
  }

  await node.handle(RELAY_PROTOCOL, serveRelay, {
    maxInboundStreams: STREAMS_MAX,
    maxOutboundStreams: STREAMS_MAX,
  })
  await node.handle(RELAYED_PROTOCOL, acceptRelayed, {
    maxInboundStreams: RELAYED_MAX,
    maxOutboundStreams: RELAYED_MAX,
  })

  const ticket = async (stream: Stream, from: Connection): Promise<void> => {
    await issueTicket(stream, (await sockets?.renew()) ?? null, (peerId) => {
      const targetPeer = peerIdFromString(peerId).toString()
      const reachesBothDirectly = from.direct && connections.direct(targetPeer) !== null
      return reachesBothDirectly
        ? udpRelay.issue(from.remotePeer.toString(), targetPeer, performance.now())
        : null
    })
  }

  await node.handle(TICKET_REQUEST.protocol, ticket, streamLimits(TICKET_REQUEST))
  const latencyFrom = await startRelayLatency(options)
  const upgradeStream: Relay['upgradeStream'] = (stream, peer) => upgrade(stream, rendezvousAddress(peer))

  const relay: Relay = {
    relayTicket: async (peer) => {
      const relay = relayOf(connections.to(peer)?.remoteAddr)
      if (relay === RENDEZVOUS && rendezvous !== null) return await rendezvous.relayTicket(peer)
      const relayConnection = relay === null ? null : connections.direct(relay)
      return relayConnection && (await requestTicket(peer, relayConnection))
    },
    latencyFrom,
    upgradeStream,
    useRendezvous: (client) => {
      rendezvous = client
    },
    get hasRendezvous() {
      return rendezvous?.isOpen ?? false
    },
    listen: async (listeners) => {
      sockets = await openUdpRelaySockets(listeners, { relay: udpRelay, count })
    },
    problems: () => sockets?.problems ?? [],
    stop: () => {
      dialling.stop()
      endReplacements()
      sockets?.close()
    },
    connect: async (peer, relayConnection) => {
      if (relayConnection !== null) {
        const address = relayedAddress(relayConnection.remotePeer.toString(), peer)
        await upgrade(await requestRelay(peer, relayConnection, STREAMS_MAX), address)
      } else if (rendezvous !== null) {
        await upgradeStream(await rendezvous.reach(peer), peer)
      }
    },
  }
  const context = { ...options, self: node.peerId.toString(), relay }
  const dialling = startRelayDialling(context)
  const endReplacements = replaceRelays(context)
  return relay
}
