/**
 * `muster reset`: moves the whole state directory, datastore included, into a subdirectory. Nothing is
 * deleted (rule 8).
 */
import { mkdir, readdir, rename } from 'node:fs/promises'
import { join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { compareText } from '../../core/base/ids.ts'
import { syncDirectory } from '../base/files/durable-file.ts'
import { takeLock } from './lock.ts'
import { IDENTITY_FILE, LOCK_FILE, STATE_FILE } from './store.ts'
import { storeErrorOf } from './store-errors.ts'

export interface ResetOutcome {
  readonly aside: string | null
  readonly moved: readonly string[]
}

/**
 * Can be repeated after an error.
 * @param before runs first, under the lock; if it throws, nothing moves
 */
export async function resetDirectory(
  directory: string,
  now: Date = new Date(),
  before: () => Promise<unknown> = async () => undefined,
): Promise<ResetOutcome> {
  const names = await contentOf(directory)
  if (names.length === 0) return { aside: null, moved: [] }
  const lock = await takeLock(join(directory, LOCK_FILE))
  try {
    await before()
    const aside = join(directory, `${ASIDE}${now.toISOString().replaceAll(':', '-')}`)
    await mkdir(aside, { mode: 0o700 })
    const moved = await contentOf(directory)
    for (const name of moved) {
      await rename(join(directory, name), join(aside, name))
      // fsync each move, so that they reach the disk in this order too.
      await syncDirectory(aside)
      await syncDirectory(directory)
    }
    return { aside, moved }
  } catch (error) {
    throw storeErrorOf(error, `cannot move the content of ${directory} aside`)
  } finally {
    lock.release()
  }
}

const ASIDE = 'aside-'

/**
 * State first, then identity: after a crash in between, whichever is left blocks the node, and so does a
 * datastore's data without them.
 */
const ORDER = [STATE_FILE, IDENTITY_FILE]

async function contentOf(directory: string): Promise<string[]> {
  let names: string[]
  try {
    names = await readdir(directory)
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return []
    throw storeErrorOf(error, `cannot read the state directory ${directory}`)
  }
  const rest = names.filter((name) => name !== LOCK_FILE && !name.startsWith(ASIDE) && !ORDER.includes(name))
  return [...ORDER.filter((name) => names.includes(name)), ...rest.sort(compareText)]
}
