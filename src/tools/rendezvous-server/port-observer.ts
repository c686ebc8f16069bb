/**
 * Tells machines their public WireGuard port, like a STUN server. WireGuard sends only its own messages, so a
 * machine has it begin a handshake with a fresh public key, which it first names here.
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
const QUESTIONS_MAX = 128
const CLIENT_QUESTIONS_MAX = QUESTIONS_MAX / 2
/** Per home: every 25 s from each machine at most, from all at once after a power cut. */
const ASKED_PER_SECOND = 4
const ASKED_AT_ONCE = 128
/** Comparing with one key takes 15 µs. */
const HEARD_PER_SECOND = 20
const HEARD_AT_ONCE = 128
/** All homes without a request. */
const NO_CLIENT = ''

interface PortRequest {
  readonly client: string
  readonly isMeant: (initiation: Uint8Array) => boolean
  readonly answer: (endpoint: string) => void
}

export class PortObserver {
  readonly #questions = new Set<PortRequest>()
  readonly #asked = new KeyedRateLimits(ASKED_PER_SECOND, ASKED_AT_ONCE)
  readonly #heard = new KeyedRateLimits(HEARD_PER_SECOND, HEARD_AT_ONCE)

  /** @param client rate-limit key of the sender */
  async serve(stream: Stream, client: string): Promise<void> {
    const signal = AbortSignal.timeout(PORT_MS)
    const asked = new TypedStream(stream, RELAY_CODEC)
    const key = Buffer.from(await asked.receive(textSchema, signal), 'base64')
    if (key.length !== KEY_BYTES || !this.#hasRoom(client, performance.now())) {
      await asked.send('no')
      return await stream.close({ signal })
    }
    const seen = Promise.withResolvers<string>()
    const giveUp = (): void => seen.reject(new Error('nothing was seen'))
    signal.addEventListener('abort', giveUp)
    stream.addEventListener('close', giveUp)
    // It may fail before anybody awaits it.
    seen.promise.catch(() => undefined)
    const question = { client, isMeant: initiationFor(key), answer: seen.resolve }
    this.#questions.add(question)
    try {
      await asked.send('yes')
      await asked.send(await seen.promise)
      await stream.close({ signal })
    } finally {
      this.#questions.delete(question)
    }
  }

  saw(datagram: Uint8Array, { address, port }: UdpAddress, now: number): void {
    if (this.#questions.size === 0 || !isHandshakeInitiation(datagram)) return
    const client = rateLimitKey(address)
    const ofClient = [...this.#questions].filter((question) => question.client === client)
    // A provider may use other addresses for UDP than for TCP. They share one budget, so a flood takes
    // nothing from homes that ask.
    const [asker, questions] = ofClient.length > 0 ? [client, ofClient] : [NO_CLIENT, [...this.#questions]]
    if (!this.#heard.take(asker, now)) return
    questions.find(({ isMeant }) => isMeant(datagram))?.answer(endpointAt(address, port))
  }

  #hasRoom(client: string, now: number): boolean {
    const ofClient = [...this.#questions].filter((question) => question.client === client)
    return (
      this.#questions.size < QUESTIONS_MAX &&
      ofClient.length < CLIENT_QUESTIONS_MAX &&
      this.#asked.take(client, now)
    )
  }
}
