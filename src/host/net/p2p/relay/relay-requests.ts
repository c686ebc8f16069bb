/** Defines the wire format for asking a relay to connect to a peer. Requests and responses are short strings. */
import { peerIdFromString } from '@libp2p/peer-id'
import * as z from 'zod'
import type { RequestType } from '../../rpc/exchange.ts'
import { textCodec } from '../streams/typed-stream.ts'

/** The timeout for a relay request. It includes the time that the relay needs to ask the target peer. */
export const RELAY_REQUEST_TIMEOUT_MS = 4_000
const FRAME_BYTES_MAX = 128

export const RELAY_CODEC = textCodec({ frameBytesMax: FRAME_BYTES_MAX, stallMs: RELAY_REQUEST_TIMEOUT_MS })
export const textSchema = z.string()
export const peerIdSchema = z.string().transform((text) => peerIdFromString(text).toString())

export const relayRequest = (protocol: string): RequestType<string, string> => ({
  protocol,
  codec: RELAY_CODEC,
  request: textSchema,
  response: textSchema,
  streamsMax: 8,
  timeoutMs: RELAY_REQUEST_TIMEOUT_MS,
})
