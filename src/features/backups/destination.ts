/** Defines the interface of backup storage, and implements it for a directory. */
import { existsSync } from 'node:fs'
import { copyFile, readdir, realpath, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorText } from '../../core/base/error-text.ts'
import { findUnmountedDisk } from '../../host/base/files/declared-disks.ts'
import { makeDirectoryDurably, moveDurably, writeDurably } from '../../host/base/files/durable-file.ts'
import { nullIfMissing } from '../../host/base/files/read.ts'
import { BackupError } from './backup-errors.ts'
import { type CheckedBackup, checkBackup, readBackupHeader } from './backup-file.ts'

export interface StoredBackup extends CheckedBackup {
  /** When this copy was last read back and verified, in milliseconds since 1970. Null if it never was. */
  readonly verifiedAt: number | null
}

/** A location from which backups can be read. The methods throw if it is unavailable. */
export interface BackupSource {
  /** The backup location's display name: a server name, a directory path or an S3 URL. */
  readonly name: string
  /** Calls `onUnreadable` for each backup file that is left out because it is damaged, renamed or archived. */
  list(onUnreadable?: (name: string) => void): Promise<StoredBackup[]>
  /** Copies a backup to a local path. The caller must verify the file. */
  fetch(name: string, path: string): Promise<void>
}

export interface BackupDestination extends BackupSource {
  /** Stores a copy of the backup. Throws unless the copy can be read back, and a recovery would find it. */
  put(backup: CheckedBackup, path: string): Promise<void>
  remove(name: string): Promise<void>
  /** Returns a subfolder, which is created when something is first stored in it. */
  subfolder(path: string): Subfolder
}

export type Subfolder = Omit<BackupDestination, 'subfolder'>

export const BACKUP_EXTENSION = '.backup'
export const VERIFIED_EXTENSION = '.verified'

export class BackupFolder implements BackupDestination {
  readonly name: string
  readonly #directory: string
  readonly #isManaged: boolean
  readonly #root: string
  readonly #checkWritable: (() => Promise<void>) | undefined

  /**
   * @param isManaged true for muster's own backup directory, which is created if missing. A user-configured directory
   * is never created, because it may be an unmounted share, and backups would then fill the local disk.
   * @param checkWritable throws if no backup may be stored in the directory
   */
  constructor(
    name: string,
    directory: string,
    isManaged: boolean,
    root = '/',
    checkWritable?: () => Promise<void>,
  ) {
    this.name = name
    this.#directory = directory
    this.#isManaged = isManaged
    this.#root = root
    this.#checkWritable = checkWritable
  }

  path(name: string): string {
    return join(this.#directory, `${name}${BACKUP_EXTENSION}`)
  }

  subfolder(path: string): Subfolder {
    const directory = join(this.#directory, path)
    const folder = new BackupFolder(this.name, directory, false, this.#root)
    return {
      name: this.name,
      list: async () => ((await nullIfMissing(stat(directory))) === null ? [] : folder.list()),
      fetch: (name, to) => folder.fetch(name, to),
      put: async (backup, from) => {
        // Throws if the parent directory is missing or its disk is not mounted.
        await this.#listFiles()
        await this.#checkWritable?.()
        await makeDirectoryDurably(directory)
        await folder.put(backup, from)
      },
      remove: (name) => folder.remove(name),
    }
  }

  async list(onUnreadable?: (name: string) => void): Promise<StoredBackup[]> {
    const files = await this.#listFiles()
    const names = files
      .filter((file) => file.endsWith(BACKUP_EXTENSION))
      .map((file) => file.slice(0, -BACKUP_EXTENSION.length))

    const headers = await Promise.all(names.map((name) => this.#readHeader(name)))
    for (const [i, name] of names.entries()) {
      if (headers[i] === null && existsSync(this.path(name))) onUnreadable?.(name)
    }
    return headers.filter((backup) => backup !== null)
  }

  async fetch(name: string, path: string): Promise<void> {
    await copyFile(this.path(name), path)
  }

  async put(backup: CheckedBackup, from: string): Promise<void> {
    const { name } = backup.about
    // Throws if the directory is missing or its disk is not mounted.
    await this.#listFiles()
    await this.#checkWritable?.()

    const partialPath = `${this.path(name)}.part`
    try {
      await copyFile(from, partialPath)
      const { id } = await checkBackup(partialPath)
      if (id !== backup.id) throw new Error('the stored copy differs from the original')
      await moveDurably(partialPath, this.path(name))
    } finally {
      await rm(partialPath, { force: true })
    }

    const listed = await this.list()
    if (!listed.some(({ id }) => id === backup.id)) {
      throw new Error(`${this.#directory} does not list the stored copy, so a recovery would not find it`)
    }
    await this.markVerified(name)
  }

  /** Deletes the temporary files that an earlier run of the daemon left behind. */
  async removeTemporaryFiles(): Promise<void> {
    const files = await readdir(this.#directory).catch(() => [])
    const leftovers = files.filter(
      (file) => file.includes(`${BACKUP_EXTENSION}.`) && /\.(part|back)$/.test(file),
    )
    for (const file of leftovers) await rm(join(this.#directory, file), { force: true })
  }

  async verify(name: string): Promise<CheckedBackup> {
    const checked = await checkBackup(this.path(name), name)
    await this.markVerified(name)
    return checked
  }

  /** Writes an empty marker file, whose modification time is the backup's `verifiedAt`. */
  async markVerified(name: string): Promise<void> {
    await writeDurably(`${this.path(name)}${VERIFIED_EXTENSION}`, '')
  }

  async remove(name: string): Promise<void> {
    await rm(`${this.path(name)}${VERIFIED_EXTENSION}`, { force: true })
    await rm(this.path(name), { force: true })
  }

  async #readHeader(name: string): Promise<StoredBackup | null> {
    try {
      const header = await readBackupHeader(this.path(name))
      if (header.about.name !== name) return null
      const marker = await stat(`${this.path(name)}${VERIFIED_EXTENSION}`).catch(() => null)
      return { ...header, verifiedAt: marker === null ? null : Math.round(marker.mtimeMs) }
    } catch (error) {
      if (error instanceof BackupError) return null
      throw error
    }
  }

  async #listFiles(): Promise<string[]> {
    if (this.#isManaged) await makeDirectoryDurably(this.#directory)
    try {
      const disk = findUnmountedDisk(await realpath(this.#directory), this.#root)
      if (disk !== null) throw new Error(`the disk at ${disk.mountPoint} is not mounted`)
      return await readdir(this.#directory)
    } catch (error) {
      throw new Error(`${this.#directory} cannot be read: ${errorText(error)}`, { cause: error })
    }
  }
}
