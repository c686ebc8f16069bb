/** What `muster upgrade FILE` and the daemon say to each other. Afterwards the file is the source `upload:SHA256`. */
import * as z from 'zod'
import { ARTEFACT_BYTES_MAX } from '../../../core/file-sources.ts'
import { outcomeOf } from '../../base/outcome.ts'

/** Each piece costs a connection, and a cut costs at most one piece. */
export const UPLOAD_PIECE_BYTES = 8 * 1024 ** 2

const sha256Schema = z.string().regex(/^[0-9a-f]{64}$/)

export const uploadRequestSchema = z.strictObject({
  sha256: sha256Schema,
  size: z.number().int().min(1).max(ARTEFACT_BYTES_MAX),
  /** `other` is for a system's own tool, such as a bundle of RAUC. `app` is for `muster app apply --image`. */
  form: z.enum(['file-system', 'container', 'other', 'app']),
  isSigned: z.boolean(),
})
export type UploadRequest = z.infer<typeof uploadRequestSchema>

/** The query of a request whose body is the piece, packed with Zstandard. */
export const uploadPieceSchema = z.object({
  sha256: sha256Schema,
  offset: z.coerce.number<number>().int().min(0).max(ARTEFACT_BYTES_MAX),
  /** The body has only the blocks that the daemon said it lacks. */
  only: z.literal('lacking').optional(),
})
export type UploadPiece = z.infer<typeof uploadPieceSchema>

/** `bytes` is how much of the file has arrived. */
export const uploadAnswerSchema = outcomeOf(z.object({ bytes: z.number().int().min(0) }))

/** To the IDs of a piece's blocks (downloads/blocks/blocks.ts). A piece that lacks none has arrived by that. */
export const comparedSchema = z.object({
  bytes: z.number().int().min(0),
  /** In base64; null if the machine has no images to compare with. */
  lacks: z.string().nullable(),
})
export type Compared = z.infer<typeof comparedSchema>
