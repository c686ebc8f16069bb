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
import { RENDEZVOUS } from '../../../../core/plan/specs.ts'
import { asError } from '../../../base/as-error.ts'
import { UdpRelay } from '../../mesh/nat-traversal/udp-relay.ts'
import { openUdpRelaySockets, type UdpRelaySockets } from '../../mesh/nat-traversal/udp-relay-sockets.ts'
import { issueTicket, requestTicket, TICKET_REQUEST } from '../../mesh/nat-traversal/udp-relay-tickets.ts'
import { streamLimits } from '../../rpc/exchange.ts'
import type { PeerStore } from '../dialling/peer-store.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import type { Swarm } from '../swarm.ts'
import { RELAY_CONNECTIONS_MAX, RelayBudget } from './relay-budget.ts'
import type { RelayNeighbours } from './relay-candidates.ts'
import { type Relay, type RelayDialling, type RendezvousRelay, startRelayDialling } from './relay-dialling.ts'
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
  readonly peerStore: PeerStore
  readonly isHandshakingWith: (ip: string) => boolean
  readonly isOverTcp: (peer: string) => boolean
  readonly count: NetworkCallbacks['count']
}

export async function startRelay(options: RelayOptions): Promise<Relay> {
  const relay = new RelayService(options)
  await relay.start()
  return relay
}

/**
 * Relays for other peers, and connects this machine through their relays. The members of {@link Relay} are arrow
 * functions, because callers pass them on as callbacks.
 */
class RelayService implements Relay {
  readonly #options: RelayOptions
  readonly #upgrader: Upgrader
  readonly #budget = new RelayBudget()
  readonly #udpRelay: UdpRelay
  /** How many connections this machine is relaying for other peers. */
  #carriedCount = 0
  #udpSockets: UdpRelaySockets | null = null
  #rendezvous: RendezvousRelay | null = null
  #dialling: RelayDialling | null = null
  #stopReplacements = (): void => undefined
  #queryLatency: Relay['latencyFrom'] = async () => null

  constructor(options: RelayOptions) {
    const { node, isBlocked, count } = options
    this.#options = options
    this.#upgrader = node.services.upgrader
    this.#udpRelay = new UdpRelay({ budget: this.#budget, clientsPerOwnerMax: STREAMS_MAX, isBlocked, count })
  }

  /** Registers the protocol handlers, and starts dialling through relays and looking for better ones. */
  async start(): Promise<void> {
    const { node } = this.#options
    await node.handle(RELAY_PROTOCOL, (stream, from) => this.#serveRelay(stream, from), {
      maxInboundStreams: STREAMS_MAX,
      maxOutboundStreams: STREAMS_MAX,
    })
    await node.handle(RELAYED_PROTOCOL, (stream, relay) => this.#acceptRelayed(stream, relay), {
      maxInboundStreams: RELAY_CONNECTIONS_MAX,
      maxOutboundStreams: RELAY_CONNECTIONS_MAX,
    })
    await node.handle(
      TICKET_REQUEST.protocol,
      (stream, from) => this.#serveTicketRequest(stream, from),
      streamLimits(TICKET_REQUEST),
    )
    this.#queryLatency = await startRelayLatency(this.#options)

    const context = { ...this.#options, self: node.peerId.toString(), relay: this }
    this.#dialling = startRelayDialling(context)
    this.#stopReplacements = replaceRelays(context)
  }

  get hasRendezvous(): boolean {
    return this.#rendezvous?.isOpen ?? false
  }

  readonly connect: Relay['connect'] = async (peer, relayConnection) => {
    if (relayConnection !== null) {
      const address = relayedAddress(relayConnection.remotePeer.toString(), peer)
      await this.#upgrade(await requestRelay(peer, relayConnection, STREAMS_MAX), address)
    } else if (this.#rendezvous !== null) {
      await this.upgradeStream(await this.#rendezvous.reach(peer), peer)
    }
  }

  readonly relayTicket: Relay['relayTicket'] = async (peer) => {
    const { connections } = this.#options
    const relay = relayOf(connections.connectionTo(peer)?.remoteAddr)
    if (relay === RENDEZVOUS && this.#rendezvous !== null) return await this.#rendezvous.relayTicket(peer)

    const relayConnection = relay === null ? null : connections.directConnectionTo(relay)
    return relayConnection && (await requestTicket(peer, relayConnection))
  }

  readonly latencyFrom: Relay['latencyFrom'] = (peer, relayConnection) =>
    this.#queryLatency(peer, relayConnection)

  readonly upgradeStream: Relay['upgradeStream'] = (stream, peer) =>
    this.#upgrade(stream, rendezvousAddress(peer))

  readonly useRendezvous: Relay['useRendezvous'] = (rendezvous) => {
    this.#rendezvous = rendezvous
  }

  readonly listen: Relay['listen'] = async (listeners) => {
    this.#udpSockets = await openUdpRelaySockets(listeners, {
      relay: this.#udpRelay,
      count: this.#options.count,
    })
  }

  readonly problems: Relay['problems'] = () => this.#udpSockets?.problems ?? []

  readonly stop: Relay['stop'] = () => {
    this.#dialling?.stop()
    this.#stopReplacements()
    this.#udpSockets?.close()
  }

  /** Handles a request to act as the relay between two peers. */
  async #serveRelay(stream: Stream, from: Connection): Promise<void> {
    const { connections, count } = this.#options
    const isCarried = await relayStream(stream, (peerId) => {
      const target = from.direct ? connections.directConnectionTo(peerIdFromString(peerId).toString()) : null
      if (target === null) return 'absent'
      if (this.#carriedCount >= RELAY_CONNECTIONS_MAX) return 'full'

      this.#carriedCount += 1
      const pair = [from.remotePeer, target.remotePeer].map(String).sort().join()
      return {
        to: target,
        from: from.remotePeer.toString(),
        share: this.#budget.share(pair),
        onEnded: () => {
          this.#carriedCount -= 1
        },
      }
    })
    if (isCarried) count('network.relay.carried')
  }

  /** Issues a ticket for the UDP relay, if this machine is directly connected to both peers. */
  async #serveTicketRequest(stream: Stream, from: Connection): Promise<void> {
    const udpPort = (await this.#udpSockets?.renew()) ?? null
    await issueTicket(stream, udpPort, (peerId) => {
      const targetPeer = peerIdFromString(peerId).toString()
      if (!from.direct || this.#options.connections.directConnectionTo(targetPeer) === null) return null
      return this.#udpRelay.issueTicket(from.remotePeer.toString(), targetPeer, performance.now())
    })
  }

  /** Accepts a stream that a relay offers, and treats it like an incoming TCP connection. */
  async #acceptRelayed(stream: Stream, relay: Connection): Promise<void> {
    const { isBlocked } = this.#options
    await acceptOrReject(stream, async (offer, signal) => {
      const peer = await offer.receive(peerIdSchema, signal)
      if (!relay.direct || isBlocked(relay.remotePeer.toString()) || isBlocked(peer)) return 'no'

      const address = relayedAddress(relay.remotePeer.toString(), peer)
      return () => void this.#upgrade(offer.frames.unwrap(), address).catch(() => undefined)
    })
  }

  /** Runs libp2p's handshake over a relayed stream, which turns the stream into a connection. */
  async #upgrade(stream: Stream, address: Multiaddr): Promise<void> {
    const rawConnection = new RelayedConnection(stream, address)
    const options = { signal: AbortSignal.timeout(UPGRADE_TIMEOUT_MS) }
    try {
      if (stream.direction === 'inbound') await this.#upgrader.upgradeInbound(rawConnection, options)
      else await this.#upgrader.upgradeOutbound(rawConnection, options)
    } catch (error) {
      rawConnection.abort(asError(error))
      throw error
    }
  }
}
