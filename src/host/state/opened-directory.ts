/** Holds the state directory open, because a mount, a rename or a copy can put other state at its path. */
import { closeSync, fstatSync, openSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'

export interface OpenedDirectory {
  /** A path that always leads to the directory that was opened. It is valid only in this process. */
  readonly path: string
  /** Whether the original path now leads elsewhere, or the directory holds another identity. Throws on I/O errors. */
  isReplaced(): boolean
  close(): void
}

export function openDirectory(directory: string, identityFile: string): OpenedDirectory {
  const readIdentity = (): string | null => {
    try {
      return readFileSync(join(directory, identityFile), 'hex')
    } catch (error) {
      if (errorCode(error) === 'ENOENT') return null
      throw error
    }
  }

  let identity = readIdentity()
  const fd = openSync(directory, 'r')
  return {
    path: `/proc/self/fd/${fd}`,
    isReplaced() {
      const openedStats = fstatSync(fd, { bigint: true })
      const pathStats = statSync(directory, { bigint: true, throwIfNoEntry: false })
      if (pathStats?.dev !== openedStats.dev || pathStats.ino !== openedStats.ino) return true

      const currentIdentity = readIdentity()
      // A new node creates its identity after it has opened the directory.
      identity ??= currentIdentity
      return currentIdentity !== identity
    },
    close: () => closeSync(fd),
  }
}
