/**
 * Tells machines behind NAT their public WireGuard port, like a STUN server. WireGuard cannot send STUN requests, so a
 * machine registers a random public key here, and makes WireGuard send this server a handshake addressed to that key.
 * The server replies with the source address and port of that handshake.
 */
import type { Stream } from '@libp2p/interface'
import { blake2s } from '@noble/hashes/blake2.js'
import { KeyedRateLimits, rateLimitKey } from '../../host/base/rate-limit.ts'
import { formatEndpoint } from '../../host/net/mesh/nat-traversal/observed-endpoints.ts'
import type { UdpAddress } from '../../host/net/mesh/nat-traversal/udp-relay.ts'
import { RELAY_CODEC, textSchema } from '../../host/net/p2p/relay/relay-requests.ts'
import { TypedStream } from '../../host/net/p2p/streams/typed-stream.ts'
import { PORT_DISCOVERY_TIMEOUT_MS } from '../../host/net/rendezvous/protocol.ts'

const KEY_BYTES = 32
const PENDING_REQUESTS_MAX = 128
const PENDING_REQUESTS_PER_CLIENT_MAX = PENDING_REQUESTS_MAX / 2
/**
 * The rate limit per client IP on requests to discover a public port. Each machine asks at most every 25 s, but all
 * machines behind one NAT ask at once after a power cut.
 */
const REQUESTS_PER_SECOND = 4
const REQUESTS_BURST = 128
/**
 * The rate limit per client IP on incoming WireGuard handshakes. It bounds CPU use: matching a handshake costs 15 µs
 * for each pending request.
 */
const HANDSHAKES_PER_SECOND = 20
const HANDSHAKES_BURST = 128
/** WireGuard handshakes from IP addresses that have not asked for their public port share this rate limit key. */
const UNKNOWN_CLIENT_KEY = ''

interface PortRequest {
  readonly client: string
  readonly matchesInitiation: (initiation: Uint8Array) => boolean
  readonly answer: (endpoint: string) => void
}

export class PortObserver {
  readonly #requests = new Set<PortRequest>()
  readonly #requestLimits = new KeyedRateLimits(REQUESTS_PER_SECOND, REQUESTS_BURST)
  readonly #handshakeLimits = new KeyedRateLimits(HANDSHAKES_PER_SECOND, HANDSHAKES_BURST)

  /** Answers a machine's request for its public WireGuard port. `client` identifies the sender for rate limiting. */
  async serve(stream: Stream, client: string): Promise<void> {
    const signal = AbortSignal.timeout(PORT_DISCOVERY_TIMEOUT_MS)
    const channel = new TypedStream(stream, RELAY_CODEC)
    const key = Buffer.from(await channel.receive(textSchema, signal), 'base64')
    if (key.length !== KEY_BYTES || !this.#mayAccept(client, performance.now())) {
      await channel.send('no')
      return await stream.close({ signal })
    }

    const observedEndpoint = Promise.withResolvers<string>()
    const abort = (): void => observedEndpoint.reject(new Error('no WireGuard handshake arrived'))
    signal.addEventListener('abort', abort)
    stream.addEventListener('close', abort)
    // Avoid an unhandled rejection if the promise fails before it is awaited.
    observedEndpoint.promise.catch(() => undefined)

    const request = { client, matchesInitiation: initiationMatcher(key), answer: observedEndpoint.resolve }
    this.#requests.add(request)
    try {
      await channel.send('yes')
      await channel.send(await observedEndpoint.promise)
      await stream.close({ signal })
    } finally {
      this.#requests.delete(request)
    }
  }

  handleDatagram(datagram: Uint8Array, { address, port }: UdpAddress, now: number): void {
    if (this.#requests.size === 0 || !isHandshakeInitiation(datagram)) return

    const client = rateLimitKey(address)
    const clientRequests = [...this.#requests].filter((request) => request.client === client)
    // Find the port discovery request that this WireGuard handshake belongs to. If no request came from the sender's
    // IP, search all requests, because carrier-grade NAT may use different IPs for TCP and UDP. All such senders share
    // one rate limit, so that they cannot flood the server.
    const isKnownClient = clientRequests.length > 0
    const limitKey = isKnownClient ? client : UNKNOWN_CLIENT_KEY
    const requests = isKnownClient ? clientRequests : [...this.#requests]

    if (!this.#handshakeLimits.take(limitKey, now)) return
    requests
      .find(({ matchesInitiation }) => matchesInitiation(datagram))
      ?.answer(formatEndpoint(address, port))
  }

  #mayAccept(client: string, now: number): boolean {
    const clientRequests = [...this.#requests].filter((request) => request.client === client)
    return (
      this.#requests.size < PENDING_REQUESTS_MAX &&
      clientRequests.length < PENDING_REQUESTS_PER_CLIENT_MAX &&
      this.#requestLimits.take(client, now)
    )
  }
}

const INITIATION_MESSAGE_TYPE = 1
const INITIATION_BYTES = 148
/** The offset of the `mac1` field in a WireGuard handshake initiation. The MAC covers all preceding bytes. */
const MAC_OFFSET = 116
const MAC_BYTES = 16
const MAC_LABEL = Buffer.from('mac1----')

/**
 * Recognises WireGuard handshake initiations. Anyone who knows a public key can check whether an initiation is
 * addressed to that key, but learns nothing else (whitepaper, 5.4.4).
 */
export const isHandshakeInitiation = (datagram: Uint8Array): boolean =>
  datagram.length === INITIATION_BYTES &&
  Buffer.from(datagram.subarray(0, 4)).readUInt32LE() === INITIATION_MESSAGE_TYPE

export function initiationMatcher(publicKey: Uint8Array): (initiation: Uint8Array) => boolean {
  const key = blake2s(Buffer.concat([MAC_LABEL, publicKey]))
  return (initiation) => {
    const mac = blake2s(initiation.subarray(0, MAC_OFFSET), { key, dkLen: MAC_BYTES })
    return Buffer.compare(mac, initiation.subarray(MAC_OFFSET, MAC_OFFSET + MAC_BYTES)) === 0
  }
}
