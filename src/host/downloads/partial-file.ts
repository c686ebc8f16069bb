/** An artefact being downloaded: others may read the file while it grows. */
import { createHash, type Hash } from 'node:crypto'
import { constants } from 'node:fs'
import { type FileHandle, open, rename, rm, stat, truncate } from 'node:fs/promises'
import { dirname } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { syncDirectory } from '../base/files/durable-file.ts'
import type { ServedFile } from './serve-files.ts'

/** More would hold up the datastore's writes. */
const UNSYNCED_BYTES = 4 * 1024 ** 2
/** Artefacts may be programs. */
export const MODE = 0o755

export class PartialFile implements ServedFile {
  readonly source: string
  readonly #file: FileHandle
  readonly #sum: Hash
  readonly #watchers = new Set<() => void>()
  #bytes: number
  #syncing: Promise<void> = Promise.resolve()
  #isWhole = false
  #isGone = false

  private constructor(path: string, file: FileHandle, sum: Hash, bytes: number) {
    this.source = path
    this.#file = file
    this.#sum = sum
    this.#bytes = bytes
  }

  static async open(path: string): Promise<PartialFile> {
    const file = await open(path, constants.O_RDWR | constants.O_CREAT, MODE)
    try {
      const sum = createHash('sha256')
      const all = file.createReadStream({ start: 0, autoClose: false, highWaterMark: 1024 ** 2 })
      await pipeline(all, sum, { end: false })
      return new PartialFile(path, file, sum, all.bytesRead)
    } catch (error) {
      await file.close()
      throw error
    }
  }

  /** After a power cut, a file longer than what reached the disk ends in zeros. */
  static async cut(path: string): Promise<void> {
    const { size } = await stat(path)
    await truncate(path, Math.max(0, Math.floor(size / UNSYNCED_BYTES) - 1) * UNSYNCED_BYTES)
  }

  get bytes(): number {
    return this.#bytes
  }

  get isWhole(): boolean {
    return this.#isWhole
  }

  get isGone(): boolean {
    return this.#isGone
  }

  watch(onChange: () => void): () => void {
    this.#watchers.add(onChange)
    return () => this.#watchers.delete(onChange)
  }

  /** After a full disk, it may be called again. */
  async append(piece: Uint8Array): Promise<void> {
    const end = this.#bytes + piece.length
    const isDue = Math.floor(end / UNSYNCED_BYTES) > Math.floor(this.#bytes / UNSYNCED_BYTES)
    // `cut` relies on all but the last two steps being on the disk.
    if (isDue) await this.#syncing
    for (let done = 0; done < piece.length; ) {
      const left = piece.length - done
      done += (await this.#file.write(piece, done, left, this.#bytes + done)).bytesWritten
    }
    this.#sum.update(piece)
    this.#bytes = end
    if (isDue) {
      this.#syncing = this.#file.datasync()
      this.#syncing.catch(() => undefined)
    }
    this.#tell()
  }

  sum(): string {
    return this.#sum.copy().digest('hex')
  }

  async settle(name: string): Promise<void> {
    await this.#syncing
    await this.#file.chmod(MODE)
    await this.#file.sync()
    await rename(this.source, name)
    await syncDirectory(dirname(name))
    // A program that is open for writing cannot start.
    await this.#file.close()
    this.#isWhole = true
    this.#tell()
  }

  /** The next attempt resumes it. */
  async close(): Promise<void> {
    this.#isGone = true
    this.#tell()
    await this.#syncing.catch(() => undefined)
    await this.#file.close()
  }

  async discard(): Promise<void> {
    await this.close()
    await rm(this.source, { force: true })
  }

  #tell(): void {
    for (const watcher of [...this.#watchers]) watcher()
  }
}
