/** Writes and hashes a partly downloaded file, which peers can read while it grows. */
import type { Hash } from 'node:crypto'
import { constants } from 'node:fs'
import { type FileHandle, open, rename, rm, stat, truncate } from 'node:fs/promises'
import { dirname } from 'node:path'
import { hashFile } from '../base/files/checksum.ts'
import { syncDirectory } from '../base/files/durable-file.ts'
import type { ServedFile } from './serve-files.ts'

/** The number of bytes written between fsync calls. Flushing more at once would delay etcd's writes to the disk. */
const SYNC_INTERVAL_BYTES = 4 * 1024 ** 2
/** Stored files are executable, because some artefacts are binaries. */
export const STORED_FILE_MODE = 0o755

export class PartialFile implements ServedFile {
  readonly source: string
  readonly #file: FileHandle
  readonly #hash: Hash
  readonly #watchers = new Set<() => void>()
  #bytes: number
  #pendingSync: Promise<void> = Promise.resolve()
  #isWhole = false
  #isGone = false
  #hasSyncFailed = false

  private constructor(path: string, file: FileHandle, hash: Hash, bytes: number) {
    this.source = path
    this.#file = file
    this.#hash = hash
    this.#bytes = bytes
  }

  static async open(path: string): Promise<PartialFile> {
    const file = await open(path, constants.O_RDWR | constants.O_CREAT, STORED_FILE_MODE)
    try {
      return new PartialFile(path, file, await hashFile('sha256', file), (await file.stat()).size)
    } catch (error) {
      await file.close()
      throw error
    }
  }

  /** Truncates the file to the part that was certainly synced. After a power cut, the rest may contain zeros. */
  static async truncateToSynced(path: string): Promise<void> {
    const { size } = await stat(path)
    await truncate(path, Math.max(0, Math.floor(size / SYNC_INTERVAL_BYTES) - 1) * SYNC_INTERVAL_BYTES)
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
  async append(chunk: Uint8Array): Promise<void> {
    const newSize = this.#bytes + chunk.length
    const isSyncDue =
      Math.floor(newSize / SYNC_INTERVAL_BYTES) > Math.floor(this.#bytes / SYNC_INTERVAL_BYTES)
    // Wait for the previous background fsync, so that at most 2 × SYNC_INTERVAL_BYTES are ever unflushed. After a power
    // cut, muster relies on that bound to know how much of a partial download to discard.
    if (isSyncDue) await this.#pendingSync

    for (let written = 0; written < chunk.length;) {
      const remaining = chunk.length - written
      written += (await this.#file.write(chunk, written, remaining, this.#bytes + written)).bytesWritten
    }
    this.#hash.update(chunk)
    this.#bytes = newSize

    if (isSyncDue) {
      this.#pendingSync = this.#file.datasync()
      this.#pendingSync.catch(() => {
        this.#hasSyncFailed = true
      })
    }
    this.#notifyWatchers()
  }

  checksum(): string {
    return this.#hash.copy().digest('hex')
  }

  /** Syncs the complete file and durably renames it to its final path. */
  async finalize(finalPath: string): Promise<void> {
    await this.#pendingSync
    await this.#file.chmod(STORED_FILE_MODE)
    await this.#file.sync()
    await rename(this.source, finalPath)
    await syncDirectory(dirname(finalPath))

    // Close the downloaded file, which may be a binary. Linux cannot execute a file that is open for writing (ETXTBSY).
    await this.#file.close()
    this.#isWhole = true
    this.#notifyWatchers()
  }

  /** Closes the file but keeps it on disk, so that the next download can resume it. */
  async close(): Promise<void> {
    this.#isGone = true
    this.#notifyWatchers()
    await this.#pendingSync.catch(() => undefined)
    await this.#file.close()
  }

  async discard(): Promise<void> {
    await this.close()
    await rm(this.source, { force: true })
  }

  #notifyWatchers(): void {
    for (const watcher of [...this.#watchers]) watcher()
  }
}
