/** Provides a private temporary directory, and names it in the error if it cannot be used. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import { HintedError } from '../../../core/base/hinted-error.ts'

const ERROR_DESCRIPTIONS: Readonly<Record<string, string>> = {
  ENOENT: 'does not exist',
  ENOTDIR: 'is not a directory',
  EROFS: 'is read-only',
  EACCES: 'is not writable for this user',
  EPERM: 'is not writable for this user',
  ENOSPC: 'is full',
  EDQUOT: 'is full for this user',
}

export class TemporaryDirectoryError extends HintedError<'MUSTER_E_FILE'> {
  override readonly name = 'TemporaryDirectoryError'

  /**
   * @param code the system's error code, such as ENOSPC
   * @param fixedDirectory the directory, if TMPDIR does not choose it
   */
  constructor(code: string | null, fixedDirectory?: string) {
    super(
      'MUSTER_E_FILE',
      `the temporary directory ${fixedDirectory ?? tmpdir()} ${ERROR_DESCRIPTIONS[code ?? ''] ?? `cannot be used (${code})`}`,
      fixedDirectory === undefined
        ? 'set TMPDIR to a writable directory with free space'
        : `make ${fixedDirectory} writable, with free space`,
    )
  }
}

export interface TemporaryDirectory extends AsyncDisposable {
  readonly path: string
}

/** Creates a directory that only this user can read. Disposing of it deletes its content. */
export async function temporaryDirectory(prefix: string): Promise<TemporaryDirectory> {
  const path = await inTemporaryDirectory(mkdtemp(join(resolve(tmpdir()), prefix)))
  return { path, [Symbol.asyncDispose]: () => rm(path, { recursive: true, force: true }) }
}

/** Blames the temporary directory if an operation on a file in that directory fails. */
export async function inTemporaryDirectory<T>(operation: Promise<T>): Promise<T> {
  try {
    return await operation
  } catch (error) {
    throw new TemporaryDirectoryError(errorCode(error))
  }
}
