/** Reads a file or folder of a set-aside or unclaimed volume directory. */
import { createReadStream } from 'node:fs'
import { lstat, readdir, realpath } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import { JOURNAL_SUFFIXES, type JournalSuffix } from '../core/journals.ts'
import { VolumeError } from '../errors.ts'
import { streamTool } from '../tools.ts'

const PATH_HINT = "specify the path of a file or folder relative to the volume, without the pod's mount path"

/** Opens a file, or a folder as a tar archive with one top-level directory. */
export async function openInCopy(
  directory: string,
  relativePath: string,
  signal: AbortSignal,
): Promise<{ isFolder: boolean; journals: JournalSuffix[]; chunks: AsyncIterable<Uint8Array> }> {
  const path = resolve(join(await realpath(directory), join('/', relativePath)))
  const realPath = await realpath(path).catch((error: unknown) => {
    if (errorCode(error) !== 'ENOENT' && errorCode(error) !== 'ENOTDIR') throw error
    throw new VolumeError(`${directory} does not contain ${relativePath}`, PATH_HINT)
  })

  // An app controls the symlinks in its volume, and they can point to any file of this machine.
  const stats = await lstat(path)
  if (realPath !== path || !(stats.isFile() || stats.isDirectory())) {
    throw new VolumeError(
      `${relativePath} is not a regular file or a directory, or lies behind a symlink`,
      PATH_HINT,
    )
  }

  if (stats.isFile()) {
    const siblings = await readdir(dirname(path), { withFileTypes: true })
    const journals = JOURNAL_SUFFIXES.filter((suffix) =>
      siblings.some((entry) => entry.name === basename(path) + suffix && !entry.isDirectory()),
    )
    return { isFolder: false, journals, chunks: createReadStream(path, { signal }) }
  }

  const args = ['-c', '-f', '-', '-C', dirname(path), '--', basename(path)]
  return { isFolder: true, journals: [], chunks: streamTool('tar', args, { signal, isUrgent: true }) }
}
