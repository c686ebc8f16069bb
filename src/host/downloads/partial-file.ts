/** Writes and hashes a partly downloaded file, which peers can read while it grows. */
import type { Hash } from 'node:crypto'
import { constants } from 'node:fs'
import { type FileHandle, open, rename, rm, stat, truncate } from 'node:fs/promises'
import { dirname } from 'node:path'
import { hashFile } from '../base/files/checksum.ts'
import { syncDirectory } from '../base/files/durable-file.ts'
import type { ServedFile } from './serve-files.ts'

/** The number of bytes written between fsync calls. Flushing more at once would delay etcd's writes to the disk. */
const UNSYNCED_BYTES = 4 * 1024 ** 2
/** Stored files are executable, because some artefacts are programs. */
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
  #hasSyncFailed = false

  private constructor(path: string, file: FileHandle, sum: Hash, bytes: number) {
    this.source = path
    this.#file = file
    this.#sum = sum
    this.#bytes = bytes
  }

  static async open(path: string): Promise<PartialFile> {
    const file = await open(path, constants.O_RDWR | constants.O_CREAT, MODE)
    try {
      return new PartialFile(path, file, await hashFile('sha256', file), (await file.stat()).size)
    } catch (error) {
      await file.close()
      throw error
    }
  }

  /** Truncates the file to the part that was certainly synced. After a power cut, the rest may contain zeros. */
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

  /** Whether a background fsync has failed. Such a file cannot be completed until it is closed and opened again. */
  get hasSyncFailed(): boolean {
    return this.#hasSyncFailed
  }

  watch(onChange: () => void): () => void {
    this.#watchers.add(onChange)
    return () => this.#watchers.delete(onChange)
  }

  /** Appends data to the file. The call can safely be repeated after it failed on a full disk. */
  async append(piece: Uint8Array): Promise<void> {
    const end = this.#bytes + piece.length
    const isDue = Math.floor(end / UNSYNCED_BYTES) > Math.floor(this.#bytes / UNSYNCED_BYTES)
    // Wait for the previous background fsync, so that at most 2 × UNSYNCED_BYTES are ever unflushed. After a power cut,
    // muster relies on that bound to know how much of a partial download to discard.
    if (isDue) await this.#syncing
    for (let done = 0; done < piece.length; ) {
      const left = piece.length - done
      done += (await this.#file.write(piece, done, left, this.#bytes + done)).bytesWritten
    }
    this.#sum.update(piece)
    this.#bytes = end
    if (isDue) {
      this.#syncing = this.#file.datasync()
      this.#syncing.catch(() => {
        this.#hasSyncFailed = true
      })
    }
    this.#notify()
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
    // Close the downloaded file, which may be a program. Linux cannot execute a file that is open for writing
    // (ETXTBSY).
    await this.#file.close()
    this.#isWhole = true
    this.#notify()
  }

  /** Closes the file but keeps it on disk, so that the next download can resume it. */
  async close(): Promise<void> {
    this.#isGone = true
    this.#notify()
    await this.#syncing.catch(() => undefined)
    await this.#file.close()
  }

  async discard(): Promise<void> {
    await this.close()
    await rm(this.source, { force: true })
  }

  #notify(): void {
    for (const watcher of [...this.#watchers]) watcher()
  }
}
