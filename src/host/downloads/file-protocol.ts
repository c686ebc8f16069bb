/**
 * Defines the peer file transfer protocol, with one stream per request. Messages are DAG-CBOR, data is raw.
 *
 *     → {file, from, others}      `from: null` requests only the file's status
 *     ← {bytes, gives, …}
 *     ← data, data, …, an empty frame     from byte `from` to the end; a growing file is sent as it grows
 *     → {more}, {more}, …         how many further bytes may be sent
 *
 * If both sides set `inBlocks`, the data is a delta transfer (blocks/block-stream.ts), and the receiver answers each
 * chunk with `{lacks}`, the bitmap of its missing blocks.
 */
import * as z from 'zod'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { cborCodec } from '../net/p2p/streams/typed-stream.ts'

export const FILE_PROTOCOL = '/muster/file/1'
/** The stream limit per peer. It allows for two downloads, their status queries, and streams that are closing. */
export const FILE_STREAMS_MAX = 8
/** The maximum size of a data frame. At 1 Mbit/s, one frame delays a heartbeat by a quarter of a second. */
export const DATA_FRAME_BYTES_MAX = 32 * 1024
/** The receive buffer limit. It exceeds the largest flow control window (`FlowWindow` in get-file.ts). */
const RECEIVE_BUFFER_BYTES_MAX = 2 * 1024 * 1024
const byteCountSchema = z.number().int().min(0).max(ARTEFACT_BYTES_MAX)

/** A file request. Unknown fields are ignored here and in the response, so that later releases can add fields. */
export const fileRequestSchema = z.object({
  /** Identifies the requested file: by its SHA-256, or by its name if it is a backup. */
  file: z.string().min(1).max(128),
  /** The byte offset at which to start sending. Null requests only the status of the file. */
  from: byteCountSchema.nullable(),
  /**
   * Asks the peer to decline this request if it is already uploading the file to more than this many other machines.
   */
  others: z.number().int().min(0).max(64),
  /** Requests a delta transfer: only the blocks that are missing from the requester's older images. */
  inBlocks: z.boolean().optional(),
})
export type FileRequest = z.infer<typeof fileRequestSchema>

const sha256Schema = z.string().regex(/^[0-9a-f]{64}$/)
export const fileInfoSchema = z.object({
  bytes: byteCountSchema,
  isWhole: z.boolean(),
  /** Whether the responding machine needs the file and has started a download of it. */
  wants: z.boolean(),
  /** Whether the responding machine is downloading the file from its origin URL. */
  asks: z.boolean(),
  /** Whether the responding machine is downloading the file from a peer. */
  follows: z.boolean(),
  /** Whether a recent download from the origin URL failed or returned the wrong file. */
  failed: z.boolean(),
  /** If the responding machine downloaded the file from its URL and got the wrong content, that content's SHA-256. */
  wrong: sha256Schema.nullable(),
  /**
   * The responding machine's upload load: how many peers started downloading this file from it before the requester.
   */
  followers: z.number().int().min(0),
  /** Whether the peer agrees to send the requested file. If so, the file's bytes follow this message on the stream. */
  gives: z.boolean(),
  inBlocks: z.boolean().optional(),
})
export type FileInfo = z.infer<typeof fileInfoSchema>

export const receiverMessageSchema = z.union([
  z.object({ more: z.number().int().min(1).max(ARTEFACT_BYTES_MAX) }),
  z.object({ lacks: z.instanceof(Uint8Array) }),
])

const MESSAGE_BYTES_MAX = 1_024

export const FILE_REQUEST = {
  codec: cborCodec({ frameBytesMax: DATA_FRAME_BYTES_MAX, bufferedBytesMax: RECEIVE_BUFFER_BYTES_MAX }),
  request: fileRequestSchema,
  response: fileInfoSchema,
  streamsMax: FILE_STREAMS_MAX,
}
export const REQUEST_CODEC = cborCodec({ frameBytesMax: MESSAGE_BYTES_MAX })
