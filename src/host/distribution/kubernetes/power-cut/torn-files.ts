/**
 * Finds and discards torn files: unflushed files that a power cut left empty, truncated or filled with zeros. Most
 * programs regenerate a missing file, but keep failing on a torn file.
 */
import { readdir, readFile, rename, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'

/** Lists the regular files in a directory. A missing or unreadable directory yields an empty list. */
export async function listFiles(directory: string, { recursive = false } = {}): Promise<string[]> {
  const entries = await readdir(directory, { recursive, withFileTypes: true }).catch(() => [])
  return entries.filter((entry) => entry.isFile()).map(({ parentPath, name }) => join(parentPath, name))
}

/** Whether the file exists and is empty or contains only zero bytes. */
export async function isBlankFile(path: string): Promise<boolean> {
  const bytes = await readFile(path).catch(() => null)
  return bytes?.every((byte) => byte === 0) === true
}

/**
 * Deletes a corrupt file if it is blank. Otherwise it renames the file, so that no data is lost (rule 8 of
 * docs/protocol.md).
 */
export async function discardCorruptFile(path: string): Promise<void> {
  if (await isBlankFile(path)) await rm(path)
  else await rename(path, `${path}.torn-${Date.now()}`)
}

/**
 * Deletes CNI state files that a power cut left blank, and returns their paths. A blank file leaks the pod's IP, and
 * makes some plugins fail to tear down the old sandbox, so that the pod cannot restart.
 */
export async function removeBlankCniState(root: string): Promise<string[]> {
  const removedPaths: string[] = []
  for (const subdirectory of ['networks', 'results', 'flannel']) {
    for (const path of await listFiles(join(root, 'var/lib/cni', subdirectory), { recursive: true })) {
      if (basename(path) === 'lock' || !(await isBlankFile(path))) continue
      await rm(path, { force: true })
      removedPaths.push(path)
    }
  }
  return removedPaths
}
