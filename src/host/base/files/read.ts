/** Reads and checks files and directories that may be missing. */
import { readdirSync, readFileSync } from 'node:fs'
import { access, constants } from 'node:fs/promises'
import { errorCode } from '../../../core/base/error-text.ts'

/** The last usable content of a file, or null if the file has not been usable yet. */
export interface FileValue<T> {
  readonly current: T | null
}

export interface RereadableValue<T> extends FileValue<T> {
  /** Updates `current` now. Returns what is wrong with the file, or null. */
  reread(): string | null
}

/** Reads a UTF-8 file. Returns null on any error. */
export function readTextOrNull(path: string): string | null {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return null
  }
}

/** Lists the names in a directory. Returns an empty list on any error. */
export function readDirectoryOrEmpty(path: string): string[] {
  try {
    return readdirSync(path)
  } catch {
    return []
  }
}

/** Returns null if a file operation fails with ENOENT, and throws any other error. */
export async function nullIfMissing<T>(operation: Promise<T>): Promise<T | null> {
  try {
    return await operation
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return null
    throw error
  }
}

export const isExecutable = (path: string): Promise<boolean> =>
  access(path, constants.X_OK).then(
    () => true,
    () => false,
  )
