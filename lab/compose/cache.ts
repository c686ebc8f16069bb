/** Keeps between runs what takes long to make, in the user's cache directory. */
import { hash } from 'node:crypto'
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'

const CACHE = join(process.env.XDG_CACHE_HOME ?? join(homedir(), '.cache'), 'muster')

/** @param recipe all that the result depends on. @returns the path of the file or folder that `make` made */
export async function cached(
  name: string,
  recipe: string,
  make: (path: string, scratch: string) => Promise<unknown>,
): Promise<string> {
  const path = join(CACHE, `${hash('sha256', recipe).slice(0, 12)}-${name}`)
  if (existsSync(path)) return path
  mkdirSync(CACHE, { recursive: true })
  // Another run may be making it too. The rename keeps it whole.
  const scratch = mkdtempSync(join(CACHE, 'making-'))
  try {
    await make(join(scratch, name), scratch)
    if (!existsSync(path)) renameSync(join(scratch, name), path)
  } finally {
    rmSync(scratch, { recursive: true, force: true })
  }
  return path
}
