/** Defines the upload API of `muster upgrade FILE`. An uploaded file becomes the image source `upload:SHA256`. */
import * as z from 'zod'
import { ARTEFACT_BYTES_MAX } from '../../../core/file-sources.ts'

/** The size of an upload chunk. Each chunk needs its own connection, and an interruption loses at most one chunk. */
export const UPLOAD_CHUNK_BYTES = 8 * 1024 ** 2

const sha256Schema = z.string().regex(/^[0-9a-f]{64}$/)

export const uploadRequestSchema = z.strictObject({
  sha256: sha256Schema,
  size: z.number().int().min(1).max(ARTEFACT_BYTES_MAX),
  /** The file type. `other` is a tool-specific file, such as a RAUC bundle. `app` is for `muster app apply --image`. */
  form: z.enum(['file-system', 'container', 'other', 'app']),
  isSigned: z.boolean(),
})
export type UploadRequest = z.infer<typeof uploadRequestSchema>

/** The query parameters for uploading one chunk. The request body is the chunk, compressed with Zstandard. */
export const uploadChunkSchema = z.object({
  sha256: sha256Schema,
  offset: z.coerce.number<number>().int().min(0).max(ARTEFACT_BYTES_MAX),
  /** Set for a delta upload, in which the request body has only the blocks that the daemon does not already have. */
  only: z.literal('lacking').optional(),
})
export type UploadChunk = z.infer<typeof uploadChunkSchema>

/** The response to an upload request. `bytes` is the number of bytes of the file received so far. */
export const uploadAnswerSchema = z.discriminatedUnion('ok', [
  z.object({ ok: z.literal(true), bytes: z.number().int().min(0) }),
  z.object({ ok: z.literal(false), code: z.string().optional(), message: z.string(), hint: z.string() }),
])

/**
 * The daemon's response when the client sends the block IDs of an upload chunk (downloads/blocks/blocks.ts). If the
 * daemon already has all the blocks, it stores the chunk without an upload.
 */
export const blockComparisonSchema = z.object({
  bytes: z.number().int().min(0),
  /**
   * A base64 bitmap of the blocks that the client must upload, because the daemon did not find them in its installed OS
   * images. Null if the daemon has no images to search.
   */
  lacks: z.string().nullable(),
})
export type BlockComparison = z.infer<typeof blockComparisonSchema>

/** Returns the checksum in an image source of the form `upload:SHA256`. */
export const parseUploadChecksum = (source: string): string | undefined =>
  /^upload:([0-9a-f]{64})$/.exec(source)?.[1]
