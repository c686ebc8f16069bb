/**
 * Stores artefacts in the state directory by content hash. A file is renamed to its SHA-256 only after it is completely
 * synced, so the name is correct after any crash.
 *
 *     <sha256>           a complete file, with mode 0755 because it may be a binary
 *     <sha256>.part      a partial download
 *     boot               the boot ID under which the partial downloads were written
 */

import { createHash } from 'node:crypto'
import { type FileHandle, open, readdir, readFile, rename, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { computeFileSha256 } from '../base/files/checksum.ts'
import { makeDirectoryDurably, syncDirectory, writeDurably } from '../base/files/durable-file.ts'
import { formatMebibytes, freeBytes } from '../base/files/free-space.ts'
import { bootId } from '../state/identity/fingerprint.ts'
import { ContentError, diskError, noSpaceError } from './errors.ts'
import { PartialFile, STORED_FILE_MODE } from './partial-file.ts'
import { type ServedFile, wholeFile } from './serve-files.ts'

/** The disk space that downloads must leave free for muster's state and the datastore. */
export const DISK_RESERVE_BYTES = 256 * 1024 ** 2
/** The number of bytes copied between fsync calls, because a single fsync at the end could take a minute. */
const SYNC_INTERVAL_BYTES = 64 * 1024 ** 2
const READ_CHUNK_BYTES = 1024 ** 2
const STORE_FILE_PATTERN = /^([0-9a-f]{64}(\.part)?|boot)$/
/** Matches the `.journal` files in which an old release (b34da5e0) listed the missing ranges of a download. */
const JOURNAL_PATTERN = /^([0-9a-f]{64})\.journal$/

export class ContentStore {
  readonly directory: string
  /** The complete files whose checksum this process has verified. */
  readonly #verifiedFiles = new Map<string, ServedFile>()
  /** The checksum verifications in progress, so that concurrent callers share one read of the file. */
  readonly #verifications = new Map<string, Promise<ServedFile | null>>()
  readonly #closing = new AbortController()
  #temporaryFileCount = 0

  private constructor(directory: string) {
    this.directory = directory
  }

  static async open(directory: string): Promise<ContentStore> {
    await makeDirectoryDurably(directory)
    const names = await readdir(directory)

    // Delete partial downloads in an old release's format: a sparse `.part` file plus a `.journal` that lists its
    // holes. Delete the journal last, because without it the `.part` file would look like valid data after a crash.
    const journals = names.filter((name) => JOURNAL_PATTERN.test(name))
    const sparseParts = journals.map((name) => name.replace(JOURNAL_PATTERN, '$1.part'))
    const unknownFiles = names.filter((name) => !STORE_FILE_PATTERN.test(name) && !journals.includes(name))
    for (const name of [...sparseParts, ...unknownFiles, ...journals]) {
      await rm(join(directory, name), { force: true, recursive: true })
    }

    await truncateAfterReboot(directory)
    return new ContentStore(directory)
  }

  path(sha256: string): string {
    return join(this.directory, sha256)
  }

  /** Lists the checksums of the complete files and of the partial downloads, without verifying any file. */
  async names(): Promise<{ readonly complete: string[]; readonly partial: string[] }> {
    const names = await readdir(this.directory)
    return {
      complete: names.filter((name) => /^[0-9a-f]{64}$/.test(name)),
      partial: names.filter((name) => name.endsWith('.part')).map((name) => name.slice(0, -5)),
    }
  }

  /** Returns the complete file, or null. The file is verified once per process, and deleted if it is corrupt. */
  async openVerified(sha256: string): Promise<ServedFile | null> {
    const verifiedFile = this.#verifiedFiles.get(sha256)
    if (verifiedFile !== undefined) return verifiedFile
    if (this.#closing.signal.aborted) return null

    const verification = this.#verifications.get(sha256) ?? this.#verify(sha256)
    this.#verifications.set(sha256, verification)
    try {
      return await verification
    } finally {
      this.#verifications.delete(sha256)
    }
  }

  alreadyVerified(sha256: string): ServedFile | null {
    return this.#verifiedFiles.get(sha256) ?? null
  }

  /** Opens or creates the partial download of a file, keeping any data that was downloaded earlier. */
  async openPartial(sha256: string): Promise<PartialFile> {
    return await PartialFile.open(`${this.path(sha256)}.part`)
  }

  async complete(sha256: string, part: PartialFile): Promise<void> {
    await part.finalize(this.path(sha256))
    this.#register(sha256, part.bytes)
  }

  /**
   * Copies a local file into the store, unless its SHA-256 is not the expected one. Null accepts any checksum. `found`
   * in the result is the file's actual SHA-256.
   */
  async adopt(
    source: string,
    expectedSha256: string | null,
    signal?: AbortSignal,
  ): Promise<{ readonly found: string; readonly size: number }> {
    let sourceFile: FileHandle
    try {
      sourceFile = await open(source, 'r')
    } catch (error) {
      throw diskError(error, `cannot read ${source}`)
    }

    try {
      const sourceStats = await sourceFile.stat()
      const { size } = sourceStats
      if (!sourceStats.isFile()) throw diskError(new Error('it is not a file'), `cannot read ${source}`)
      if (size > ARTEFACT_BYTES_MAX) throw diskError(new Error('it is too large'), `cannot read ${source}`)

      const existingSha256 = await this.#findCopy(size, source, expectedSha256)
      if (existingSha256 !== null) return { found: existingSha256, size }

      await this.assertFreeSpace(size, source)
      const chunks = sourceFile.createReadStream({ autoClose: false, highWaterMark: READ_CHUNK_BYTES })
      return { found: await this.#copyIn(source, chunks, expectedSha256, signal), size }
    } finally {
      await sourceFile.close()
    }
  }

  /** Stores a stream and returns its actual checksum. On a checksum mismatch, nothing is stored. */
  async storeStream(
    { name, sha256, size }: { readonly name: string; readonly sha256: string; readonly size: number },
    chunks: AsyncIterable<Uint8Array>,
    signal?: AbortSignal,
  ): Promise<string> {
    if ((await this.openVerified(sha256)) !== null) return sha256
    await this.assertFreeSpace(size, name)
    return await this.#copyIn(name, chunks, sha256, signal)
  }

  async assertFreeSpace(bytes: number, fileName: string): Promise<void> {
    await assertFreeSpace(this.directory, bytes, fileName)
  }

  async collectGarbage(keep: ReadonlySet<string>): Promise<string[]> {
    const { complete, partial } = await this.names()
    const unneeded = [...new Set([...complete, ...partial])].filter((sha256) => !keep.has(sha256)).sort()
    for (const sha256 of unneeded) await this.#remove(sha256)
    return unneeded
  }

  async close(): Promise<void> {
    this.#closing.abort()
    await Promise.allSettled(this.#verifications.values())
  }

  async #verify(sha256: string): Promise<ServedFile | null> {
    const path = this.path(sha256)
    try {
      const { size } = await stat(path)
      if ((await computeFileSha256(path, this.#closing.signal)) === sha256) {
        return this.#register(sha256, size)
      }
    } catch (error) {
      if (errorCode(error) === 'ENOENT' || this.#closing.signal.aborted) return null
      throw error
    }
    await this.#remove(sha256)
    return null
  }

  #register(sha256: string, bytes: number): ServedFile {
    const servedFile = wholeFile(this.path(sha256), bytes)
    this.#verifiedFiles.set(sha256, servedFile)
    return servedFile
  }

  async #remove(sha256: string): Promise<void> {
    this.#verifiedFiles.delete(sha256)
    const path = this.path(sha256)
    for (const name of [path, `${path}.part`]) await rm(name, { force: true })
    await syncDirectory(this.directory)
  }

  /**
   * Returns the SHA-256 of the file `source` if the download cache already has an identical file, and null otherwise.
   */
  async #findCopy(size: number, source: string, expectedSha256: string | null): Promise<string | null> {
    const { complete } = await this.names()
    // Ignore `stat` errors, because garbage collection may have deleted a file since the directory was listed.
    const stats = await Promise.all(complete.map((name) => stat(this.path(name)).catch(() => null)))
    const candidates = complete.filter(
      (name, i) => stats[i]?.size === size && (expectedSha256 === null || name === expectedSha256),
    )
    if (candidates.length === 0) return null

    const actualSha256 = await computeFileSha256(source)
    return candidates.includes(actualSha256) && (await this.openVerified(actualSha256)) !== null
      ? actualSha256
      : null
  }

  async #copyIn(
    source: string,
    chunks: AsyncIterable<Uint8Array>,
    expectedSha256: string | null,
    signal?: AbortSignal,
  ): Promise<string> {
    this.#temporaryFileCount += 1
    const temporaryPath = join(this.directory, `adopted-${this.#temporaryFileCount}`)
    const temporaryFile = await open(temporaryPath, 'wx', STORED_FILE_MODE)

    try {
      const hash = createHash('sha256')
      let writtenBytes = 0
      let syncedBytes = 0
      let pendingSync: Promise<void> = Promise.resolve()
      for await (const chunk of chunks) {
        signal?.throwIfAborted()
        const writing = temporaryFile.appendFile(chunk)
        hash.update(chunk)
        await writing
        writtenBytes += chunk.length

        if (writtenBytes - syncedBytes < SYNC_INTERVAL_BYTES) continue
        syncedBytes = writtenBytes
        await pendingSync
        pendingSync = temporaryFile.datasync()
        // A failure is thrown where the promise is awaited. Until then, it must not count as unhandled.
        pendingSync.catch(() => undefined)
      }
      await pendingSync

      const actualSha256 = hash.digest('hex')
      if (expectedSha256 !== null && actualSha256 !== expectedSha256) return actualSha256

      await temporaryFile.chmod(STORED_FILE_MODE)
      await temporaryFile.sync()
      await rename(temporaryPath, this.path(actualSha256))
      await syncDirectory(this.directory)
      this.#register(actualSha256, writtenBytes)
      return actualSha256
    } catch (error) {
      throw error instanceof ContentError || signal?.aborted === true
        ? error
        : diskError(error, `cannot store ${source}`)
    } finally {
      await temporaryFile.close()
      await rm(temporaryPath, { force: true })
    }
  }
}

/** Truncates the partial downloads to their flushed size after a reboot, because a power cut may corrupt the rest. */
async function truncateAfterReboot(directory: string): Promise<void> {
  const bootIdPath = join(directory, 'boot')
  const currentBootId = bootId() ?? ''
  if (currentBootId !== '' && (await readFile(bootIdPath, 'utf8').catch(() => '')) === currentBootId) return

  for (const name of await readdir(directory)) {
    if (name.endsWith('.part')) await PartialFile.truncateToSynced(join(directory, name))
  }

  // Save the boot ID, so that a daemon restart within this boot does not truncate the partial downloads again. Ignore a
  // write error, because a full disk must not block startup.
  await writeDurably(bootIdPath, currentBootId).catch(() => undefined)
}

export async function assertFreeSpace(directory: string, bytes: number, fileName: string): Promise<void> {
  const free = await freeBytes(directory)
  if (free - bytes >= DISK_RESERVE_BYTES) return
  throw noSpaceError(
    `cannot store ${fileName}`,
    `${formatMebibytes(bytes + DISK_RESERVE_BYTES)} are needed, ${formatMebibytes(free)} are free`,
    directory,
  )
}
