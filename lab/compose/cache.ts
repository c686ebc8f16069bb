/** Caches slow build results between runs, in the user's cache directory. */
import { hash } from 'node:crypto'
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'

const CACHE = join(process.env.XDG_CACHE_HOME ?? join(homedir(), '.cache'), 'muster')

/** Returns the path of the file or folder that `make` creates. `recipe` is the cache key. */
export async function cached(
  name: string,
  recipe: string,
  make: (path: string, scratch: string) => Promise<unknown>,
): Promise<string> {
  const path = join(CACHE, `${hash('sha256', recipe).slice(0, 12)}-${name}`)
  if (existsSync(path)) return path
  mkdirSync(CACHE, { recursive: true })
  // Another run may be building the same entry. The rename makes it appear atomically.
  const scratch = mkdtempSync(join(CACHE, 'making-'))
  try {
    await make(join(scratch, name), scratch)
    if (!existsSync(path)) renameSync(join(scratch, name), path)
  } finally {
    rmSync(scratch, { recursive: true, force: true })
  }
  return path
}
