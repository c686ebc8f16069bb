/**
 * Stores artefacts in the state directory by content hash. A file is renamed to its SHA-256 only after it is completely
 * synced, so the name is correct after any crash.
 *
 *     <sha256>           a complete file, with mode 0755 because it may be a program
 *     <sha256>.part      a partial download
 *     boot               the boot ID under which the partial downloads were written
 */

import { createHash } from 'node:crypto'
import { type FileHandle, open, readdir, readFile, rename, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { sha256Of } from '../base/files/checksum.ts'
import { makeDirectoryDurably, syncDirectory, writeDurably } from '../base/files/durable-file.ts'
import { freeBytes, inMebibytes } from '../base/files/free-space.ts'
import { bootId } from '../state/identity/fingerprint.ts'
import { ContentError, diskError, noSpace } from './errors.ts'
import { MODE, PartialFile } from './partial-file.ts'
import { type ServedFile, wholeFile } from './serve-files.ts'

/** The disk space that downloads must leave free for muster's state and the datastore. */
export const SPACE_RESERVE = 256 * 1024 ** 2
/** The number of bytes copied between fsync calls, because a single fsync at the end could take a minute. */
const UNSYNCED_MAX = 64 * 1024 ** 2
const READ_BYTES = 1024 ** 2
const NAME = /^([0-9a-f]{64}(\.part)?|boot)$/
/** Matches the `.journal` files in which an old release (b34da5e0) listed the missing ranges of a download. */
const JOURNAL = /^([0-9a-f]{64})\.journal$/

export class ContentStore {
  readonly directory: string
  /** The complete files whose checksum this process has verified. */
  readonly #whole = new Map<string, ServedFile>()
  /** The checksum verifications in progress, so that concurrent callers share one read of the file. */
  readonly #verifying = new Map<string, Promise<ServedFile | null>>()
  readonly #closing = new AbortController()
  #adoptions = 0

  private constructor(directory: string) {
    this.directory = directory
  }

  static async open(directory: string): Promise<ContentStore> {
    await makeDirectoryDurably(directory)
    const names = await readdir(directory)
    // Delete partial downloads in an old release's format: a sparse `.part` file plus a `.journal` that lists its
    // holes. Delete the journal last, because without it the `.part` file would look like valid data after a crash.
    const journals = names.filter((name) => JOURNAL.test(name))
    const holed = journals.map((name) => name.replace(JOURNAL, '$1.part'))
    const others = names.filter((name) => !NAME.test(name) && !journals.includes(name))
    for (const name of [...holed, ...others, ...journals]) {
      await rm(join(directory, name), { force: true, recursive: true })
    }
    await truncateAfterReboot(directory)
    return new ContentStore(directory)
  }

  path(sha256: string): string {
    return join(this.directory, sha256)
  }

  async names(): Promise<{ readonly whole: string[]; readonly partial: string[] }> {
    const names = await readdir(this.directory)
    return {
      whole: names.filter((name) => /^[0-9a-f]{64}$/.test(name)),
      partial: names.filter((name) => name.endsWith('.part')).map((name) => name.slice(0, -5)),
    }
  }

  /** Returns the complete file, or null. The file is verified once per process, and deleted if it is corrupt. */
  async whole(sha256: string): Promise<ServedFile | null> {
    const known = this.#whole.get(sha256)
    if (known !== undefined) return known
    if (this.#closing.signal.aborted) return null
    const verifying = this.#verifying.get(sha256) ?? this.#verify(sha256)
    this.#verifying.set(sha256, verifying)
    try {
      return await verifying
    } finally {
      this.#verifying.delete(sha256)
    }
  }

  known(sha256: string): ServedFile | null {
    return this.#whole.get(sha256) ?? null
  }

  /** Opens or creates the partial download of a file, keeping any data that was downloaded earlier. */
  async partial(sha256: string): Promise<PartialFile> {
    return await PartialFile.open(`${this.path(sha256)}.part`)
  }

  async complete(sha256: string, part: PartialFile): Promise<void> {
    await part.settle(this.path(sha256))
    this.#register(sha256, part.bytes)
  }

  /** Copies a local file into the store, unless its SHA-256 differs from `wanted`. Null accepts any checksum. */
  async adopt(
    source: string,
    wanted: string | null,
    signal?: AbortSignal,
  ): Promise<{ readonly found: string; readonly size: number }> {
    let from: FileHandle
    try {
      from = await open(source, 'r')
    } catch (error) {
      throw diskError(error, `cannot read ${source}`)
    }
    try {
      const before = await from.stat()
      const { size } = before
      if (!before.isFile()) throw diskError(new Error('it is not a file'), `cannot read ${source}`)
      if (size > ARTEFACT_BYTES_MAX) throw diskError(new Error('it is too large'), `cannot read ${source}`)
      const present = await this.#findCopy(size, source, wanted)
      if (present !== null) return { found: present, size }
      await this.needSpace(size, source)
      const pieces = from.createReadStream({ autoClose: false, highWaterMark: READ_BYTES })
      return { found: await this.#copyIn(source, pieces, wanted, signal), size }
    } finally {
      await from.close()
    }
  }

  /** Stores a stream and returns its actual checksum. On a checksum mismatch, nothing is stored. */
  async take(
    { name, sha256, size }: { readonly name: string; readonly sha256: string; readonly size: number },
    pieces: AsyncIterable<Uint8Array>,
    signal?: AbortSignal,
  ): Promise<string> {
    if ((await this.whole(sha256)) !== null) return sha256
    await this.needSpace(size, name)
    return await this.#copyIn(name, pieces, sha256, signal)
  }

  async needSpace(bytes: number, what: string): Promise<void> {
    await needSpace(this.directory, bytes, what)
  }

  async collect(keep: ReadonlySet<string>): Promise<string[]> {
    const { whole, partial } = await this.names()
    const gone = [...new Set([...whole, ...partial])].filter((sha256) => !keep.has(sha256)).sort()
    for (const sha256 of gone) await this.#remove(sha256)
    return gone
  }

  async close(): Promise<void> {
    this.#closing.abort()
    await Promise.allSettled(this.#verifying.values())
  }

  async #verify(sha256: string): Promise<ServedFile | null> {
    const path = this.path(sha256)
    try {
      const { size } = await stat(path)
      if ((await sha256Of(path, this.#closing.signal)) === sha256) return this.#register(sha256, size)
    } catch (error) {
      if (errorCode(error) === 'ENOENT' || this.#closing.signal.aborted) return null
      throw error
    }
    await this.#remove(sha256)
    return null
  }

  #register(sha256: string, bytes: number): ServedFile {
    const given = wholeFile(this.path(sha256), bytes)
    this.#whole.set(sha256, given)
    return given
  }

  async #remove(sha256: string): Promise<void> {
    this.#whole.delete(sha256)
    const path = this.path(sha256)
    for (const name of [path, `${path}.part`]) await rm(name, { force: true })
    await syncDirectory(this.directory)
  }

  /**
   * Returns the SHA-256 of the file `source` if the download cache already has an identical file, and null otherwise.
   */
  async #findCopy(size: number, source: string, wanted: string | null): Promise<string | null> {
    const { whole } = await this.names()
    // Ignore `stat` errors, because garbage collection may have deleted a file since the directory was listed.
    const stats = await Promise.all(whole.map((name) => stat(this.path(name)).catch(() => null)))
    const alike = whole.filter((name, i) => stats[i]?.size === size && (wanted === null || name === wanted))
    if (alike.length === 0) return null
    const found = await sha256Of(source)
    return alike.includes(found) && (await this.whole(found)) !== null ? found : null
  }

  async #copyIn(
    source: string,
    pieces: AsyncIterable<Uint8Array>,
    wanted: string | null,
    signal?: AbortSignal,
  ): Promise<string> {
    this.#adoptions += 1
    const temporary = join(this.directory, `adopted-${this.#adoptions}`)
    const to = await open(temporary, 'wx', MODE)
    try {
      const sum = createHash('sha256')
      let at = 0
      let syncedAt = 0
      let syncing: Promise<void> = Promise.resolve()
      for await (const piece of pieces) {
        signal?.throwIfAborted()
        const writing = to.appendFile(piece)
        sum.update(piece)
        await writing
        at += piece.length
        if (at - syncedAt < UNSYNCED_MAX) continue
        syncedAt = at
        await syncing
        syncing = to.datasync()
        // A failure is thrown where the promise is awaited. Until then, it must not count as unhandled.
        syncing.catch(() => undefined)
      }
      await syncing
      const found = sum.digest('hex')
      if (wanted !== null && found !== wanted) return found
      await to.chmod(MODE)
      await to.sync()
      await rename(temporary, this.path(found))
      await syncDirectory(this.directory)
      this.#register(found, at)
      return found
    } catch (error) {
      throw error instanceof ContentError || signal?.aborted === true
        ? error
        : diskError(error, `cannot store ${source}`)
    } finally {
      await to.close()
      await rm(temporary, { force: true })
    }
  }
}

/** Truncates the partial downloads to their flushed size after a reboot, because a power cut may corrupt the rest. */
async function truncateAfterReboot(directory: string): Promise<void> {
  const note = join(directory, 'boot')
  const now = bootId() ?? ''
  if (now !== '' && (await readFile(note, 'utf8').catch(() => '')) === now) return
  for (const name of await readdir(directory)) {
    if (name.endsWith('.part')) await PartialFile.cut(join(directory, name))
  }
  // Save the boot ID, so that a daemon restart within this boot does not truncate the partial downloads again. Ignore a
  // write error, because a full disk must not block startup.
  await writeDurably(note, now).catch(() => undefined)
}

export async function needSpace(directory: string, bytes: number, what: string): Promise<void> {
  const free = await freeBytes(directory)
  if (free - bytes >= SPACE_RESERVE) return
  throw noSpace(
    `cannot store ${what}`,
    `${inMebibytes(bytes + SPACE_RESERVE)} are needed, ${inMebibytes(free)} are free`,
  )
}
