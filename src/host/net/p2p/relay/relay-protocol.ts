/** Implements the relay protocol: the relay offers a stream to the target peer, then splices the encrypted streams. */
import type { Connection, Stream } from '@libp2p/interface'
import { asError } from '../../../base/as-error.ts'
import { startRequest, viaConnection } from '../../rpc/exchange.ts'
import { keepWindowSmall } from '../connections/yamux.ts'
import { TypedStream } from '../streams/typed-stream.ts'
import { RELAYED_MAX, type RelayShare } from './relay-budget.ts'
import { ANSWER_MS, RELAY_CODEC, relayRequest, textSchema } from './relay-requests.ts'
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
  readonly from: string
  readonly share: RelayShare
  /** Called when relaying has ended or has failed to start. */
  ended(): void
}

export async function relayStream(
  stream: Stream,
  choose: (asked: string) => RelayTarget | RelayRejection,
): Promise<boolean> {
  return await acceptOrReject(stream, async (asked, signal) => {
    const onward = choose(await asked.receive(textSchema, signal))
    if (typeof onward === 'string') return onward
    const other = await onward.to
      .newStream(RELAYED_PROTOCOL, { signal, maxOutboundStreams: RELAYED_MAX })
      .catch(() => null)
    if (other === null) {
      onward.ended()
      return 'absent'
    }
    other.addEventListener('close', () => onward.ended())
    closeTogether(stream, other)
    for (const each of [stream, other]) keepWindowSmall(each)
    const offered = new TypedStream(other, RELAY_CODEC)
    await offered.send(onward.from)
    if ((await offered.receive(textSchema, signal)) !== 'yes') {
      other.abort(new Error('refused'))
      return 'no'
    }
    return () => splice(asked.frames.unwrap(), offered.frames.unwrap(), onward.share)
  })
}

/** Answers a relay request. `decide` returns a rejection, or a function that takes over the accepted stream. */
export async function acceptOrReject(
  stream: Stream,
  decide: (asked: TypedStream, signal: AbortSignal) => Promise<RelayRejection | (() => void)>,
): Promise<boolean> {
  const signal = AbortSignal.timeout(ANSWER_MS)
  const asked = new TypedStream(stream, RELAY_CODEC)
  try {
    const decided = await decide(asked, signal)
    await asked.send(typeof decided === 'string' ? decided : ('yes' satisfies RelayAnswer))
    if (typeof decided === 'string') await stream.close({ signal })
    else decided()
    return typeof decided !== 'string'
  } catch (error) {
    stream.abort(asError(error))
    return false
  }
}

/** Opens a relayed stream. Throws RelayRefusedError if the relay refuses, and other errors if it does not answer. */
export async function requestRelay(name: string, through: Connection, streamsMax: number): Promise<Stream> {
  const kind = { ...relayRequest(RELAY_PROTOCOL), streamsMax }
  const { response: answer, conversation } = await startRequest(viaConnection(through), kind, name)
  if (answer === 'yes') return conversation.frames.unwrap()
  const refusal = new RelayRefusedError(answer)
  conversation.stream.abort(refusal)
  throw refusal
}
