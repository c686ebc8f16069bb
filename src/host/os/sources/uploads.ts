/**
 * Receives resumable file uploads for upgrades. Partial uploads have their own directory, because the same file may
 * also be downloading. A file moves to the shared content store once its checksum is verified.
 */
import { join } from 'node:path'
import { promisify } from 'node:util'
import { zstdDecompress } from 'node:zlib'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { ARTEFACT_BYTES_MAX } from '../../../core/file-sources.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import { freeBytes, inMebibytes } from '../../base/files/free-space.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { BlockIndex } from '../../downloads/blocks/block-index.ts'
import { PieceWithGaps } from '../../downloads/blocks/blocks.ts'
import type { Content } from '../../downloads/content.ts'
import { ContentError, diskError } from '../../downloads/errors.ts'
import type { PartialFile } from '../../downloads/partial-file.ts'
import { ContentStore, SPACE_RESERVE } from '../../downloads/store.ts'
import { type Compared, UPLOAD_PIECE_BYTES, type UploadPiece, type UploadRequest } from './upload-requests.ts'

/** How long an upload is kept, so that the user can still resume it the next morning. */
const RETENTION_MS = 24 * 3_600_000
const SWEEP_MS = 10 * 60_000
/** How many uploaded files to keep: enough for two upgrades, each with images for two CPU architectures. */
const UPLOADS_MAX = 4
/**
 * The disk space needed to convert a container archive, as a multiple of the archive's size. The archive, its layers,
 * the extracted files and the resulting image are all on disk at the same time.
 */
const CONTAINER_FACTOR = 4

const uploadSchema = z.object({
  sha256: z.string().regex(/^[0-9a-f]{64}$/),
  size: z.number().int().min(1).max(ARTEFACT_BYTES_MAX),
  /** When the upload was last started or resumed, in Unix milliseconds. */
  at: z.number(),
})
type Upload = z.infer<typeof uploadSchema>

export interface UploadsOptions {
  readonly directory: string
  readonly content: Pick<Content, 'find' | 'adoptPart' | 'ensure'>
  /** Protects the uploaded files with these checksums from garbage collection, and deletes the others. */
  keep(sha256s: readonly string[]): Promise<void>
  /** Returns the paths of installed images, whose blocks the client does not need to upload. */
  readonly similar?: () => readonly string[]
  readonly now?: () => number
  readonly freeBytes?: (directory: string) => Promise<number>
}

export class Uploads {
  readonly #options: UploadsOptions
  readonly #record: string
  readonly #parts: ContentStore
  /** The partial uploads. They stay open, because reopening a file requires hashing all of it again. */
  readonly #open = new Map<string, PartialFile>()
  /** For each upload, the latest chunk that was compared with local images to find the blocks the client must send. */
  readonly #compared = new Map<string, { offset: number; piece: PieceWithGaps; index: BlockIndex }>()
  readonly #stopping = new AbortController()
  readonly #timer = setInterval(() => this.sweep().catch(() => undefined), SWEEP_MS).unref()
  /** The known uploads, oldest first. */
  #uploads: readonly Upload[]
  readonly #queue = new SerialQueue()

  private constructor(options: UploadsOptions, parts: ContentStore) {
    this.#options = options
    this.#parts = parts
    this.#record = join(options.directory, 'uploads.json')
    // If uploads.json is unreadable, start with an empty list, which causes all partial uploads to be deleted.
    this.#uploads = readJsonFile(this.#record, z.array(uploadSchema).max(UPLOADS_MAX)) ?? []
  }

  static async open(options: UploadsOptions): Promise<Uploads> {
    const uploads = new Uploads(options, await ContentStore.open(join(options.directory, 'uploads')))
    try {
      await uploads.sweep()
      return uploads
    } catch (error) {
      // Stop the timer, which would otherwise delete the uploads of the instance that is opened next.
      await uploads.stop()
      throw error
    }
  }

  /**
   * Starts or resumes an upload, and returns how many bytes of the file the cluster already has.
   * @param isOnPeer returns whether another member has the complete file, which makes the upload unnecessary
   */
  begin({ sha256, size, form }: UploadRequest, isOnPeer: () => Promise<boolean>): Promise<number> {
    return this.#enqueue(async () => {
      const others = this.#uploads.filter((each) => each.sha256 !== sha256)
      const upload = { sha256, size, at: this.#now() }
      await this.#remember([...others, upload].slice(-UPLOADS_MAX))
      const isHere = (await this.#options.content.find(sha256)) !== null
      const isWhole = isHere || (await isOnPeer())
      const part = isWhole ? null : await this.#partOf(sha256)
      const needed =
        (form === 'container' ? CONTAINER_FACTOR : 1) * size - (isHere ? size : (part?.bytes ?? 0))
      await this.#makeRoom(upload, needed)
      return part === null ? size : await this.#settle(upload, part)
    })
  }

  /**
   * Appends a chunk and returns the number of bytes stored. A chunk whose offset is not the end of the partial file is
   * ignored: either it is a duplicate, or a power cut truncated the file.
   */
  add({ sha256, offset, only }: UploadPiece, packed: Uint8Array): Promise<number> {
    return this.#enqueue(async () => {
      const upload = this.#expected(sha256)
      if ((await this.#options.content.find(sha256)) !== null) return upload.size
      const part = await this.#partOf(sha256)
      if (offset !== part.bytes) return part.bytes
      const piece = await unpacked(packed)
      if (only === 'lacking') {
        const compared = this.#compared.get(sha256)
        // The client sent only the blocks that the daemon had asked for, but the daemon has lost that list, as after a
        // restart. Return the unchanged upload size, which makes the client start this chunk again.
        if (compared?.offset !== offset) return part.bytes
        if (!compared.piece.fill(piece) || !compared.piece.isWhole) {
          throw refused('the uploaded blocks are not the blocks that the machine requested')
        }
        return await this.#append(upload, part, compared.piece)
      }
      if (offset + piece.length > upload.size) {
        throw refused('the uploaded file is longer than its declared size')
      }
      return await this.#append(upload, part, new PieceWithGaps(piece, []))
    })
  }

  /** Reports which blocks of a chunk are missing locally. @param packed the chunk's compressed block IDs */
  compare({ sha256, offset }: UploadPiece, packed: Uint8Array): Promise<Compared> {
    return this.#enqueue(async () => {
      const upload = this.#expected(sha256)
      if ((await this.#options.content.find(sha256)) !== null) return { bytes: upload.size, lacks: '' }
      const part = await this.#partOf(sha256)
      const similar = this.#options.similar?.() ?? []
      if (similar.length === 0) return { bytes: part.bytes, lacks: null }
      if (offset !== part.bytes) return { bytes: part.bytes, lacks: '' }
      const index = this.#compared.get(sha256)?.index ?? (await BlockIndex.of(similar, this.#stopping.signal))
      const piece = await index.pieceOf(
        await unpacked(packed),
        Math.min(UPLOAD_PIECE_BYTES, upload.size - offset),
      )
      if (piece === null) {
        throw refused('the file size differs from the size declared at the start of the upload')
      }
      this.#compared.set(sha256, { offset, piece, index })
      const bytes = piece.isWhole ? await this.#append(upload, part, piece) : offset
      return { bytes, lacks: piece.lacks.toString('base64') }
    })
  }

  /** Returns the path and size of a finished upload. If another member received the file, downloads it from there. */
  async whole(
    sha256: string,
    signal: AbortSignal,
  ): Promise<{ readonly path: string; readonly size: number }> {
    const { size } = this.#expected(sha256)
    const missing = new AbortController()
    const path = await this.#options.content.ensure(
      { sha256, size, url: null, name: 'the file that was sent' },
      {
        signal: AbortSignal.any([signal, missing.signal]),
        progress: ({ problem }) => problem && missing.abort(refused(problem.message)),
      },
    )
    return { path, size }
  }

  /** Deletes expired uploads. Timestamps far in the future also expire, in case the clock was set back. */
  sweep(): Promise<void> {
    return this.#enqueue(() =>
      this.#remember(this.#uploads.filter(({ at }) => Math.abs(this.#now() - at) < RETENTION_MS)),
    )
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer)
    this.#stopping.abort()
    await this.#queue.idle()
    for (const part of this.#open.values()) await part.close()
    this.#open.clear()
  }

  #expected(sha256: string): Upload {
    const upload = this.#uploads.find((each) => each.sha256 === sha256)
    if (upload === undefined) throw refused('this machine has no upload in progress for that file')
    return upload
  }

  #now(): number {
    return (this.#options.now ?? Date.now)()
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    return this.#queue.run(work).catch((error: unknown) => {
      throw error instanceof Error && 'syscall' in error ? storageError(error) : error
    })
  }

  async #partOf(sha256: string): Promise<PartialFile> {
    const known = this.#open.get(sha256)
    if (known?.hasSyncFailed === false) return known

    await known?.close()
    const part = await this.#parts.partial(sha256)
    this.#open.set(sha256, part)
    return part
  }

  async #append(upload: Upload, part: PartialFile, piece: PieceWithGaps): Promise<number> {
    for (const step of piece.take()) await part.append(step)
    return await this.#settle(upload, part)
  }

  async #settle({ sha256, size }: Upload, part: PartialFile): Promise<number> {
    if (part.bytes < size) return part.bytes
    this.#open.delete(sha256)
    this.#compared.delete(sha256)
    if (part.bytes === size && part.sum() === sha256) {
      await this.#options.content.adoptPart(part)
      return size
    }
    await part.discard()
    throw new ContentError(
      'MUSTER_E_CONTENT_CHECKSUM',
      `the file arrived with the SHA-256 ${part.sum()}, but ${sha256} is expected`,
      'the file changed during the upload, or was corrupted on disk: run the command again',
    )
  }

  /** Ensures that the upload fits on the disk, deleting older uploads if necessary. */
  async #makeRoom(upload: Upload, needed: number): Promise<void> {
    const free = (): Promise<number> => (this.#options.freeBytes ?? freeBytes)(this.#parts.directory)
    if (needed <= 0 || (await free()) >= needed + SPACE_RESERVE) return
    await this.#remember([upload])
    if ((await free()) >= needed + SPACE_RESERVE) return
    throw new ContentError(
      'MUSTER_E_CONTENT_SPACE',
      `the file needs ${inMebibytes(needed + SPACE_RESERVE)} in ${this.#options.directory}, but only ${inMebibytes(await free())} are free`,
      MAKE_ROOM,
    )
  }

  /** Saves the list of uploads, and deletes the partial files of all uploads that are not on the list. */
  async #remember(uploads: readonly Upload[]): Promise<void> {
    const wanted = new Set(uploads.map(({ sha256 }) => sha256))
    for (const [sha256, part] of this.#open) {
      if (wanted.has(sha256)) continue
      this.#open.delete(sha256)
      this.#compared.delete(sha256)
      await part.close()
    }
    await this.#parts.collect(wanted)
    await this.#options.keep([...wanted])
    const text = JSON.stringify(uploads)
    const isSame = text === JSON.stringify(this.#uploads)
    this.#uploads = uploads
    if (!isSame) await writeDurably(this.#record, `${text}\n`)
  }
}

const MAKE_ROOM =
  'make room on that machine’s disk, and run the command again: the upload resumes where it stopped'

function storageError(error: Error): ContentError {
  const { code, message } = diskError(error, 'cannot store the uploaded file')
  const hint =
    code === 'MUSTER_E_CONTENT_SPACE'
      ? MAKE_ROOM
      : 'check the disk of the receiving machine, and its `dmesg` output'
  return new ContentError(code, message, hint, { cause: error })
}

const refused = (why: string): ContentError =>
  new ContentError('MUSTER_E_CONTENT_FILE', why, 'run the command again')

async function unpacked(packed: Uint8Array): Promise<Buffer> {
  try {
    return await promisify(zstdDecompress)(packed, { maxOutputLength: UPLOAD_PIECE_BYTES })
  } catch (error) {
    throw refused(`a chunk of the file cannot be decompressed: ${errorText(error)}`)
  }
}
