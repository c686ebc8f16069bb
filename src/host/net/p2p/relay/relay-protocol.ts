/** Implements the relay protocol: the relay offers a stream to the target peer, then splices the encrypted streams. */
import type { Connection, Stream } from '@libp2p/interface'
import { asError } from '../../../base/as-error.ts'
import { startRequest, viaConnection } from '../../rpc/exchange.ts'
import { keepWindowSmall } from '../connections/yamux.ts'
import { TypedStream } from '../streams/typed-stream.ts'
import { RELAY_CONNECTIONS_MAX, type RelayShare } from './relay-budget.ts'
import { RELAY_CODEC, RELAY_REQUEST_TIMEOUT_MS, relayRequest, textSchema } from './relay-requests.ts'
import { closeTogether, splice } from './splice.ts'

/** The libp2p protocols for requesting and for accepting a relayed stream. The first message names the other peer. */
export const RELAY_PROTOCOL = '/muster/relay/1'
export const RELAYED_PROTOCOL = '/muster/relayed/1'

/**
 * The response to a relay request. A rendezvous server appends the limit that was reached to `full`. An unknown value
 * from a newer release counts as a refusal.
 */
type RelayAnswer = 'yes' | 'absent' | 'full' | `full ${string}` | 'no'
type RelayRejection = Exclude<RelayAnswer, 'yes'>

export class RelayRefusedError extends Error {
  override readonly name = 'RelayRefusedError'
  /** The limit that the relay has reached, if its response names one. */
  readonly limit: string | null

  constructor(answer: string) {
    super(`the relay refused to forward the connection, and responded with ${JSON.stringify(answer)}`)
    this.limit = /^full ([\w -]{1,80})$/.exec(answer)?.[1] ?? null
  }
}

export interface RelayTarget {
  readonly to: Connection
  /** The ID of the requesting peer, as it is told to the target. */
  readonly from: string
  readonly share: RelayShare
  /** Called when relaying has ended or has failed to start. */
  onEnded(): void
}

export async function relayStream(
  stream: Stream,
  chooseTarget: (peerId: string) => RelayTarget | RelayRejection,
): Promise<boolean> {
  return await acceptOrReject(stream, async (request, signal) => {
    const target = chooseTarget(await request.receive(textSchema, signal))
    if (typeof target === 'string') return target

    const targetStream = await target.to
      .newStream(RELAYED_PROTOCOL, { signal, maxOutboundStreams: RELAY_CONNECTIONS_MAX })
      .catch(() => null)
    if (targetStream === null) {
      target.onEnded()
      return 'absent'
    }

    targetStream.addEventListener('close', () => target.onEnded())
    closeTogether(stream, targetStream)
    for (const relayedStream of [stream, targetStream]) keepWindowSmall(relayedStream)

    const offer = new TypedStream(targetStream, RELAY_CODEC)
    await offer.send(target.from)
    if ((await offer.receive(textSchema, signal)) !== 'yes') {
      targetStream.abort(new Error('refused'))
      return 'no'
    }
    return () => splice(request.frames.unwrap(), offer.frames.unwrap(), target.share)
  })
}

/** Answers a relay request. `decide` returns a rejection, or a function that takes over the accepted stream. */
export async function acceptOrReject(
  stream: Stream,
  decide: (request: TypedStream, signal: AbortSignal) => Promise<RelayRejection | (() => void)>,
): Promise<boolean> {
  const signal = AbortSignal.timeout(RELAY_REQUEST_TIMEOUT_MS)
  const request = new TypedStream(stream, RELAY_CODEC)
  try {
    const decision = await decide(request, signal)
    await request.send(typeof decision === 'string' ? decision : ('yes' satisfies RelayAnswer))
    if (typeof decision === 'string') await stream.close({ signal })
    else decision()
    return typeof decision !== 'string'
  } catch (error) {
    stream.abort(asError(error))
    return false
  }
}

/** Opens a relayed stream. Throws RelayRefusedError if the relay refuses, and other errors if it does not answer. */
export async function requestRelay(
  peerId: string,
  relayConnection: Connection,
  streamsMax: number,
): Promise<Stream> {
  const requestType = { ...relayRequest(RELAY_PROTOCOL), streamsMax }
  const { response: answer, conversation } = await startRequest(
    viaConnection(relayConnection),
    requestType,
    peerId,
  )
  if (answer === 'yes') return conversation.frames.unwrap()

  const refusal = new RelayRefusedError(answer)
  conversation.stream.abort(refusal)
  throw refusal
}
