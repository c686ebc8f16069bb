/**
 * Creates unlinked files to use as stdin, stdout and stderr of child processes. Node's pipes are sockets, which shell
 * scripts cannot reopen: `echo … >/dev/stderr` would abort a script that uses `set -e`.
 */
import { randomUUID } from 'node:crypto'
import { type FileHandle, open, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** This directory is a tmpfs, so files can be created in it even when the disk is full. */
export const SHARED_MEMORY_DIRECTORY = '/dev/shm'

/** Creates an unlinked file that contains `text`. The file disappears when it is closed. */
export async function anonymousFile(text = ''): Promise<FileHandle> {
  // Fall back to the temporary directory, because /dev/shm is missing, read-only or small in some containers.
  return await createFileIn(SHARED_MEMORY_DIRECTORY, text).catch(() => createFileIn(tmpdir(), text))
}

/** Like `anonymousFile`, but never on a disk, so it suits secrets. */
export const memoryFile = (text: string): Promise<FileHandle> => createFileIn(SHARED_MEMORY_DIRECTORY, text)

async function createFileIn(directory: string, text: string): Promise<FileHandle> {
  const path = join(directory, `muster-${randomUUID()}`)
  const bytes = Buffer.from(text)
  // A child process may reopen this file as /dev/stderr, which gives it a second file offset. Append mode keeps writes
  // through the original descriptor from overwriting what was written through the second one.
  const file = await open(path, 'ax+', 0o600)

  try {
    await rm(path)
    // Write at an explicit position (pwrite), so that the file offset stays 0 and a child process reads the whole text.
    // A write that fills the file system is short, and only the next write fails.
    for (let position = 0; position < bytes.length;) {
      const { bytesWritten } = await file.write(bytes, position, bytes.length - position, position)
      position += bytesWritten
    }
    return file
  } catch (error) {
    await file.close()
    throw error
  }
}

export async function readTail(file: FileHandle, maxBytes: number): Promise<string> {
  const { size } = await file.stat()
  const bytes = Buffer.alloc(Math.min(size, maxBytes))
  const { bytesRead } = await file.read(bytes, 0, bytes.length, size - bytes.length)
  return bytes.toString('utf8', 0, bytesRead)
}
