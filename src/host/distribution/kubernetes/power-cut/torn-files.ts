/**
 * A file that was not synced comes back from a power cut empty, cut short, or filled with zeros. Most programs
 * make a missing file again, but fail on such a one for ever.
 */
import { readdir, readFile, rename, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'

/** Regular files only. A directory that is missing or unreadable has none. */
export async function filesIn(directory: string, { recursive = false } = {}): Promise<string[]> {
  const entries = await readdir(directory, { recursive, withFileTypes: true }).catch(() => [])
  return entries.filter((entry) => entry.isFile()).map(({ parentPath, name }) => join(parentPath, name))
}

/** The file exists, and holds nothing but zeros, if anything. */
export async function isBlank(path: string): Promise<boolean> {
  const bytes = await readFile(path).catch(() => null)
  return bytes?.every((byte) => byte === 0) === true
}

/** Takes a file out of its program's way. Whatever it still holds is kept beside it (rule 8). */
export async function discard(path: string): Promise<void> {
  if (await isBlank(path)) await rm(path)
  else await rename(path, `${path}.torn-${Date.now()}`)
}

/**
 * CNI plugins keep a file for each pod's network. With a blank one the pod's address is never given back, and
 * some plugins refuse to take the old sandbox down, so that the pod does not start again.
 * @returns the files that were removed
 */
export async function removeBlankCniState(root: string): Promise<string[]> {
  const removed: string[] = []
  for (const part of ['networks', 'results', 'flannel'])
    for (const path of await filesIn(join(root, 'var/lib/cni', part), { recursive: true })) {
      if (basename(path) === 'lock' || !(await isBlank(path))) continue
      await rm(path, { force: true })
      removed.push(path)
    }
  return removed
}
