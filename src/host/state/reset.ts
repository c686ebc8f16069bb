/**
 * Implements `muster reset`: moves all state, including the datastore, to a subdirectory. Deletes nothing (rule 8 of
 * docs/protocol.md).
 */
import { mkdir, readdir, rename } from 'node:fs/promises'
import { join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { compareText } from '../../core/base/ids.ts'
import { syncDirectory } from '../base/files/durable-file.ts'
import { takeLock } from './lock.ts'
import { IDENTITY_FILE, LOCK_FILE, STATE_FILE } from './store.ts'
import { toStoreError } from './store-errors.ts'

export interface ResetOutcome {
  /** The backup directory, or null if there was nothing to move. */
  readonly backupDirectory: string | null
  readonly moved: readonly string[]
}

/**
 * Moves everything in the state directory into a backup subdirectory. It is safe to run again after an error.
 * @param beforeMove runs first, with the state directory locked. If it throws, nothing is moved.
 */
export async function resetDirectory(
  directory: string,
  now: Date = new Date(),
  beforeMove: () => Promise<unknown> = async () => undefined,
): Promise<ResetOutcome> {
  const names = await listMovableNames(directory)
  if (names.length === 0) return { backupDirectory: null, moved: [] }

  const lock = await takeLock(join(directory, LOCK_FILE))
  try {
    await beforeMove()
    const backupDirectory = join(directory, `${BACKUP_PREFIX}${now.toISOString().replaceAll(':', '-')}`)
    await mkdir(backupDirectory, { mode: 0o700 })

    const moved = await listMovableNames(directory)
    for (const name of moved) {
      await rename(join(directory, name), join(backupDirectory, name))
      // Fsync both directories after each rename, so that the renames reach the disk in order. A reset that a power cut
      // interrupts is safe only if the state file was moved first.
      await syncDirectory(backupDirectory)
      await syncDirectory(directory)
    }
    return { backupDirectory, moved }
  } catch (error) {
    throw toStoreError(error, `cannot move the content of ${directory} aside`)
  } finally {
    lock.release()
  }
}

const BACKUP_PREFIX = 'aside-'

/**
 * The files that `muster reset` moves first, in this order. Once the state file is gone, the daemon refuses to rejoin
 * the cluster with the remaining data, so an interrupted reset is safe.
 */
const MOVED_FIRST = [STATE_FILE, IDENTITY_FILE]

async function listMovableNames(directory: string): Promise<string[]> {
  let names: string[]
  try {
    names = await readdir(directory)
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return []
    throw toStoreError(error, `cannot read the state directory ${directory}`)
  }

  const otherNames = names.filter(
    (name) => name !== LOCK_FILE && !name.startsWith(BACKUP_PREFIX) && !MOVED_FIRST.includes(name),
  )
  return [...MOVED_FIRST.filter((name) => names.includes(name)), ...otherNames.sort(compareText)]
}
