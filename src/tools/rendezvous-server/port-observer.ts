/**
 * Tells machines their public WireGuard port, like a STUN server. WireGuard cannot send STUN requests, so a machine
 * registers a random public key here and has WireGuard send a handshake for that key.
 */
import type { Stream } from '@libp2p/interface'
import { KeyedRateLimits, rateLimitKey } from '../../host/base/rate-limit.ts'
import { endpointAt } from '../../host/net/mesh/nat-traversal/observed-endpoints.ts'
import type { UdpAddress } from '../../host/net/mesh/nat-traversal/udp-relay.ts'
import { RELAY_CODEC, textSchema } from '../../host/net/p2p/relay/relay-requests.ts'
import { TypedStream } from '../../host/net/p2p/streams/typed-stream.ts'
import { PORT_MS } from '../../host/net/rendezvous/protocol.ts'
import { initiationFor, isHandshakeInitiation } from './handshake-initiation.ts'

const KEY_BYTES = 32
const REQUESTS_MAX = 128
const CLIENT_REQUESTS_MAX = REQUESTS_MAX / 2
/** The request limit per client IP. Each machine asks at most every 25 s, but all ask at once after a power cut. */
const REQUESTS_PER_SECOND = 4
const REQUESTS_BURST = 128
/** The limit on handshakes examined per client IP. Checking a handshake against one key takes 15 µs. */
const HANDSHAKES_PER_SECOND = 20
const HANDSHAKES_BURST = 128
/** The rate limit key shared by all source addresses that have no pending request. */
const NO_CLIENT = ''

interface PortRequest {
  readonly client: string
  readonly isMeant: (initiation: Uint8Array) => boolean
  readonly answer: (endpoint: string) => void
}

export class PortObserver {
  readonly #requests = new Set<PortRequest>()
  readonly #requestLimits = new KeyedRateLimits(REQUESTS_PER_SECOND, REQUESTS_BURST)
  readonly #handshakeLimits = new KeyedRateLimits(HANDSHAKES_PER_SECOND, HANDSHAKES_BURST)

  /** Serves one port request. `client` is the sender's rate limit key. */
  async serve(stream: Stream, client: string): Promise<void> {
    const signal = AbortSignal.timeout(PORT_MS)
    const asked = new TypedStream(stream, RELAY_CODEC)
    const key = Buffer.from(await asked.receive(textSchema, signal), 'base64')
    if (key.length !== KEY_BYTES || !this.#hasRoom(client, performance.now())) {
      await asked.send('no')
      return await stream.close({ signal })
    }
    const seen = Promise.withResolvers<string>()
    const abort = (): void => seen.reject(new Error('no WireGuard handshake arrived'))
    signal.addEventListener('abort', abort)
    stream.addEventListener('close', abort)
    // Avoid an unhandled rejection if the promise fails before it is awaited.
    seen.promise.catch(() => undefined)
    const request = { client, isMeant: initiationFor(key), answer: seen.resolve }
    this.#requests.add(request)
    try {
      await asked.send('yes')
      await asked.send(await seen.promise)
      await stream.close({ signal })
    } finally {
      this.#requests.delete(request)
    }
  }

  saw(datagram: Uint8Array, { address, port }: UdpAddress, now: number): void {
    if (this.#requests.size === 0 || !isHandshakeInitiation(datagram)) return
    const client = rateLimitKey(address)
    const ofClient = [...this.#requests].filter((request) => request.client === client)
    // An ISP may use different source addresses for UDP and TCP, so a packet from an unknown address is checked against
    // all pending requests. Unknown addresses share one rate limit, so that a flood from them cannot affect known
    // clients.
    const [limitKey, requests] = ofClient.length > 0 ? [client, ofClient] : [NO_CLIENT, [...this.#requests]]
    if (!this.#handshakeLimits.take(limitKey, now)) return
    requests.find(({ isMeant }) => isMeant(datagram))?.answer(endpointAt(address, port))
  }

  #hasRoom(client: string, now: number): boolean {
    const ofClient = [...this.#requests].filter((request) => request.client === client)
    return (
      this.#requests.size < REQUESTS_MAX &&
      ofClient.length < CLIENT_REQUESTS_MAX &&
      this.#requestLimits.take(client, now)
    )
  }
}
