/**
 * How machines send each other files, one stream per request. Messages are DAG-CBOR, data is raw.
 *
 *     → {file, from, others}      `from: null` only asks about the file
 *     ← {bytes, gives, …}
 *     ← data, data, …, an empty frame     from byte `from` to the end; a growing file is sent as it grows
 *     → {more}, {more}, …         how many further bytes may be sent
 *
 * If both say `inBlocks`, the data is that of blocks/block-stream.ts, and `{lacks}` answers each piece.
 */
import * as z from 'zod'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { cborCodec } from '../net/p2p/streams/typed-stream.ts'

export const FILE_PROTOCOL = '/muster/file/1'
/** Two downloads, questions about them, and what is just ending. */
export const STREAMS_MAX = 8
/** At 1 Mbit/s, a heartbeat waits a quarter of a second for it. */
export const SLICE_BYTES = 32 * 1024
/** More than is ever in flight (`FlowWindow` in get-file.ts). */
const WAITING_BYTES_MAX = 2 * 1024 * 1024
const bytes = z.number().int().min(0).max(ARTEFACT_BYTES_MAX)

/** Later releases may add fields, here and in the answer. */
export const questionSchema = z.object({
  /** An artefact's SHA-256, or a backup's name. */
  file: z.string().min(1).max(128),
  /** How much the asking node has; null: it wants no data. */
  from: bytes.nullable(),
  /** No data if more than so many others receive the file. */
  others: z.number().int().min(0).max(64),
  /** The asking node has older images, and wants only the blocks that they lack. */
  inBlocks: z.boolean().optional(),
})
export type FileRequest = z.infer<typeof questionSchema>

const sum = z.string().regex(/^[0-9a-f]{64}$/)
export const answerSchema = z.object({
  bytes,
  isWhole: z.boolean(),
  wants: z.boolean(),
  /** Downloads from the origin. */
  asks: z.boolean(),
  /** Downloads from a member. */
  follows: z.boolean(),
  /** Or something wrong. */
  failed: z.boolean(),
  /** Checksum of the origin's wrong file, only from who asked the origin itself. */
  wrong: sum.nullable(),
  /** Its receivers, who came before the asking node. */
  followers: z.number().int().min(0),
  /** Data follows. */
  gives: z.boolean(),
  inBlocks: z.boolean().optional(),
})
export type FileInfo = z.infer<typeof answerSchema>

export const receiverWordSchema = z.union([
  z.object({ more: z.number().int().min(1).max(ARTEFACT_BYTES_MAX) }),
  z.object({ lacks: z.instanceof(Uint8Array) }),
])

const WORD_BYTES_MAX = 1_024

export const FILE_REQUEST = {
  codec: cborCodec({ frameBytesMax: SLICE_BYTES, waitingBytesMax: WAITING_BYTES_MAX }),
  question: questionSchema,
  answer: answerSchema,
  streamsMax: STREAMS_MAX,
}
export const REQUEST_CODEC = cborCodec({ frameBytesMax: WORD_BYTES_MAX })
