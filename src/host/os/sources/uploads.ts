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
import { formatMebibytes, freeBytes } from '../../base/files/free-space.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { BlockIndex } from '../../downloads/blocks/block-index.ts'
import { PartialChunk } from '../../downloads/blocks/blocks.ts'
import type { Content } from '../../downloads/content.ts'
import { ContentError, diskError } from '../../downloads/errors.ts'
import type { PartialFile } from '../../downloads/partial-file.ts'
import { ContentStore, DISK_RESERVE_BYTES } from '../../downloads/store.ts'
import {
  type BlockComparison,
  UPLOAD_CHUNK_BYTES,
  type UploadChunk,
  type UploadRequest,
} from './upload-requests.ts'

/** How long an upload is kept, so that the user can still resume it the next morning. */
const UPLOAD_TTL_MS = 24 * 3_600_000
const SWEEP_INTERVAL_MS = 10 * 60_000
/** How many uploaded files to keep: enough for two upgrades, each with images for two CPU architectures. */
const UPLOADS_MAX = 4
/**
 * The disk space needed to convert a container archive, as a multiple of the archive's size. The archive, its layers,
 * the extracted files and the resulting image are all on disk at the same time.
 */
const CONTAINER_SPACE_FACTOR = 4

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
  readonly similarFiles?: () => readonly string[]
  readonly now?: () => number
  readonly freeBytes?: (directory: string) => Promise<number>
}

export class Uploads {
  readonly #options: UploadsOptions
  readonly #recordPath: string
  readonly #partialStore: ContentStore
  /** The partial uploads. They stay open, because reopening a file requires hashing all of it again. */
  readonly #openFiles = new Map<string, PartialFile>()
  /** For each upload, the latest chunk that was compared with local images to find the blocks the client must send. */
  readonly #comparedChunks = new Map<string, { offset: number; partial: PartialChunk; index: BlockIndex }>()
  readonly #stopping = new AbortController()
  readonly #timer = setInterval(() => this.sweep().catch(() => undefined), SWEEP_INTERVAL_MS).unref()
  /** The known uploads, oldest first. */
  #uploads: readonly Upload[]
  readonly #queue = new SerialQueue()

  private constructor(options: UploadsOptions, partialStore: ContentStore) {
    this.#options = options
    this.#partialStore = partialStore
    this.#recordPath = join(options.directory, 'uploads.json')
    // If uploads.json is unreadable, start with an empty list, which causes all partial uploads to be deleted.
    this.#uploads = readJsonFile(this.#recordPath, z.array(uploadSchema).max(UPLOADS_MAX)) ?? []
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
      const otherUploads = this.#uploads.filter((candidate) => candidate.sha256 !== sha256)
      const upload = { sha256, size, at: this.#now() }
      await this.#saveUploads([...otherUploads, upload].slice(-UPLOADS_MAX))

      const isStoredLocally = (await this.#options.content.find(sha256)) !== null
      const isComplete = isStoredLocally || (await isOnPeer())
      const part = isComplete ? null : await this.#openPartialFile(sha256)
      const totalBytes = form === 'container' ? CONTAINER_SPACE_FACTOR * size : size
      const storedBytes = isStoredLocally ? size : (part?.bytes ?? 0)
      await this.#ensureFreeSpace(upload, totalBytes - storedBytes)

      return part === null ? size : await this.#finishIfComplete(upload, part)
    })
  }

  /**
   * Appends a chunk and returns the number of bytes stored. A chunk whose offset is not the end of the partial file is
   * ignored: either it is a duplicate, or a power cut truncated the file.
   */
  add({ sha256, offset, only }: UploadChunk, compressed: Uint8Array): Promise<number> {
    return this.#enqueue(async () => {
      const upload = this.#requireUpload(sha256)
      if ((await this.#options.content.find(sha256)) !== null) return upload.size

      const part = await this.#openPartialFile(sha256)
      if (offset !== part.bytes) return part.bytes

      const chunk = await decompress(compressed)
      if (only === 'lacking') {
        const comparedChunk = this.#comparedChunks.get(sha256)
        // The client sent only the blocks that the daemon had asked for, but the daemon has lost that list, as after a
        // restart. Return the unchanged upload size, which makes the client start this chunk again.
        if (comparedChunk?.offset !== offset) return part.bytes
        if (!comparedChunk.partial.fill(chunk) || !comparedChunk.partial.isComplete) {
          throw uploadError('the uploaded blocks are not the blocks that the machine requested')
        }
        return await this.#append(upload, part, comparedChunk.partial)
      }

      if (offset + chunk.length > upload.size) {
        throw uploadError('the uploaded file is longer than its declared size')
      }
      return await this.#append(upload, part, new PartialChunk(chunk, []))
    })
  }

  /** Reports which blocks of a chunk are missing locally. @param compressed the chunk's compressed block IDs */
  compare({ sha256, offset }: UploadChunk, compressed: Uint8Array): Promise<BlockComparison> {
    return this.#enqueue(async () => {
      const upload = this.#requireUpload(sha256)
      if ((await this.#options.content.find(sha256)) !== null) return { bytes: upload.size, lacks: '' }

      const part = await this.#openPartialFile(sha256)
      const similarFiles = this.#options.similarFiles?.() ?? []
      if (similarFiles.length === 0) return { bytes: part.bytes, lacks: null }
      if (offset !== part.bytes) return { bytes: part.bytes, lacks: '' }

      const index =
        this.#comparedChunks.get(sha256)?.index ?? (await BlockIndex.of(similarFiles, this.#stopping.signal))
      const chunk = await index.assembleChunk(
        await decompress(compressed),
        Math.min(UPLOAD_CHUNK_BYTES, upload.size - offset),
      )
      if (chunk === null) {
        throw uploadError('the file size differs from the size declared at the start of the upload')
      }

      this.#comparedChunks.set(sha256, { offset, partial: chunk, index })
      const bytes = chunk.isComplete ? await this.#append(upload, part, chunk) : offset
      return { bytes, lacks: chunk.missingBitmap.toString('base64') }
    })
  }

  /** Returns the path and size of a finished upload. If another member received the file, downloads it from there. */
  async finishedFile(
    sha256: string,
    signal: AbortSignal,
  ): Promise<{ readonly path: string; readonly size: number }> {
    const { size } = this.#requireUpload(sha256)
    const abortOnProblem = new AbortController()
    const path = await this.#options.content.ensure(
      { sha256, size, url: null, name: 'the file that was sent' },
      {
        signal: AbortSignal.any([signal, abortOnProblem.signal]),
        progress: ({ problem }) => problem && abortOnProblem.abort(uploadError(problem.message)),
      },
    )
    return { path, size }
  }

  /** Deletes expired uploads. Timestamps far in the future also expire, in case the clock was set back. */
  sweep(): Promise<void> {
    return this.#enqueue(() =>
      this.#saveUploads(this.#uploads.filter(({ at }) => Math.abs(this.#now() - at) < UPLOAD_TTL_MS)),
    )
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer)
    this.#stopping.abort()
    await this.#queue.idle()
    for (const part of this.#openFiles.values()) await part.close()
    this.#openFiles.clear()
  }

  #requireUpload(sha256: string): Upload {
    const upload = this.#uploads.find((candidate) => candidate.sha256 === sha256)
    if (upload === undefined) throw uploadError('this machine has no upload in progress for that file')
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

  async #openPartialFile(sha256: string): Promise<PartialFile> {
    const openFile = this.#openFiles.get(sha256)
    if (openFile?.hasSyncFailed === false) return openFile

    await openFile?.close()
    const part = await this.#partialStore.openPartial(sha256)
    this.#openFiles.set(sha256, part)
    return part
  }

  async #append(upload: Upload, part: PartialFile, chunk: PartialChunk): Promise<number> {
    for (const bytes of chunk.takeReadyBytes()) await part.append(bytes)
    return await this.#finishIfComplete(upload, part)
  }

  /** Moves a complete file to the content store after verifying it. Returns the number of bytes received so far. */
  async #finishIfComplete({ sha256, size }: Upload, part: PartialFile): Promise<number> {
    if (part.bytes < size) return part.bytes

    this.#openFiles.delete(sha256)
    this.#comparedChunks.delete(sha256)
    if (part.bytes === size && part.checksum() === sha256) {
      await this.#options.content.adoptPart(part).catch(async (error: unknown) => {
        // Node throws an uncaught exception if it garbage-collects an open file.
        await part.close()
        throw error
      })
      return size
    }

    await part.discard()
    throw new ContentError(
      'MUSTER_E_CONTENT_CHECKSUM',
      `the file arrived with the SHA-256 ${part.checksum()}, but ${sha256} is expected`,
      'the file changed during the upload, or was corrupted on disk: run the command again',
    )
  }

  /** Ensures that the upload fits on the disk, deleting older uploads if necessary. */
  async #ensureFreeSpace(upload: Upload, neededBytes: number): Promise<void> {
    const measureFreeBytes = (): Promise<number> =>
      (this.#options.freeBytes ?? freeBytes)(this.#partialStore.directory)

    if (neededBytes <= 0 || (await measureFreeBytes()) >= neededBytes + DISK_RESERVE_BYTES) return

    await this.#saveUploads([upload])
    if ((await measureFreeBytes()) >= neededBytes + DISK_RESERVE_BYTES) return
    throw new ContentError(
      'MUSTER_E_CONTENT_SPACE',
      `the file needs ${formatMebibytes(neededBytes + DISK_RESERVE_BYTES)} in ${this.#options.directory}, but only ${formatMebibytes(await measureFreeBytes())} are free`,
      FREE_SPACE_HINT,
    )
  }

  /** Saves the list of uploads, and deletes the partial files of all uploads that are not on the list. */
  async #saveUploads(uploads: readonly Upload[]): Promise<void> {
    const keptChecksums = new Set(uploads.map(({ sha256 }) => sha256))
    for (const [sha256, part] of this.#openFiles) {
      if (keptChecksums.has(sha256)) continue
      this.#openFiles.delete(sha256)
      this.#comparedChunks.delete(sha256)
      await part.close()
    }

    await this.#partialStore.collectGarbage(keptChecksums)
    await this.#options.keep([...keptChecksums])

    const text = JSON.stringify(uploads)
    const isUnchanged = text === JSON.stringify(this.#uploads)
    this.#uploads = uploads
    if (!isUnchanged) await writeDurably(this.#recordPath, `${text}\n`)
  }
}

const FREE_SPACE_HINT =
  'make room on that machine’s disk, and run the command again: the upload resumes where it stopped'

function storageError(error: Error): ContentError {
  const { code, message } = diskError(error, 'cannot store the uploaded file')
  const hint =
    code === 'MUSTER_E_CONTENT_SPACE'
      ? FREE_SPACE_HINT
      : 'check the disk of the receiving machine, and its `dmesg` output'
  return new ContentError(code, message, hint, { cause: error })
}

const uploadError = (reason: string): ContentError =>
  new ContentError('MUSTER_E_CONTENT_FILE', reason, 'run the command again')

async function decompress(compressed: Uint8Array): Promise<Buffer> {
  try {
    return await promisify(zstdDecompress)(compressed, { maxOutputLength: UPLOAD_CHUNK_BYTES })
  } catch (error) {
    throw uploadError(`a chunk of the file cannot be decompressed: ${errorText(error)}`)
  }
}
