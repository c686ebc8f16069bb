/** Writes files atomically and durably: after a power cut, a file has either its old or its new content. */
import { closeSync, fsyncSync, openSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { mkdir, open, readdir, rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'

export const temporaryPath = (path: string): string => `${path}.new`

const guards = new Set<{ readonly directory: string; readonly check: () => void }>()

/**
 * Calls `check`, which throws to refuse, before this module writes or removes a file within `directory`.
 * @returns a function that removes the guard
 */
export function guardDirectory(directory: string, check: () => void): () => void {
  const guard = { directory, check }
  guards.add(guard)
  return () => void guards.delete(guard)
}

function checkGuards(path: string): void {
  for (const { directory, check } of guards) if (path.startsWith(`${directory}/`)) check()
}

/** Replaces a file atomically and fsyncs it. After an error, the file has either its old or its new content. */
export async function writeDurably(path: string, content: Uint8Array | string, mode = 0o600): Promise<void> {
  checkGuards(path)
  const temporary = temporaryPath(path)

  try {
    const file = await open(temporary, 'w', mode)
    try {
      await file.chmod(mode)
      await file.writeFile(content)
      await file.sync()
    } finally {
      await file.close()
    }
    await rename(temporary, path)
  } catch (error) {
    // The write failed, possibly on a full disk. Remove the temporary file so that it does not keep using space.
    await rm(temporary, { force: true }).catch(() => undefined)
    throw error
  }

  await syncDirectory(dirname(path))
}

export function writeDurablySync(path: string, content: string, mode = 0o600): void {
  checkGuards(path)
  const temporary = temporaryPath(path)

  const openAndSync = (target: string, flags: 'r' | 'w', beforeSync?: (file: number) => void): void => {
    const file = openSync(target, flags, mode)
    try {
      beforeSync?.(file)
      fsyncSync(file)
    } finally {
      closeSync(file)
    }
  }

  try {
    openAndSync(temporary, 'w', (file) => writeFileSync(file, content))
    renameSync(temporary, path)
  } catch (error) {
    try {
      rmSync(temporary, { force: true })
    } catch {
      // The caller needs the error of the write, not that of the clean-up.
    }
    throw error
  }

  openAndSync(dirname(path), 'r')
}

/** Fsyncs a completely written file, renames it to `path`, and fsyncs the directory. */
export async function moveDurably(sourcePath: string, path: string): Promise<void> {
  checkGuards(path)
  const file = await open(sourcePath, 'r')
  await file.sync().finally(() => file.close())

  await rename(sourcePath, path)
  await syncDirectory(dirname(path))
}

/** Removes a file if it exists, and fsyncs its directory. The directory must exist. */
export async function removeDurably(path: string): Promise<void> {
  checkGuards(path)
  await rm(path, { force: true })
  await syncDirectory(dirname(path))
}

/** Fsyncs a directory, which makes the renames, creations and removals in it durable. It also works on a file. */
export async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r')
  try {
    await directory.sync()
  } finally {
    await directory.close()
  }
}

/** Fsyncs files that another program wrote, and their directories. */
export async function syncFiles(paths: readonly string[]): Promise<void> {
  for (const path of new Set([...paths, ...paths.map(dirname)])) await syncDirectory(path)
}

/** Fsyncs a directory with all files and directories below it. */
export async function syncTree(path: string): Promise<void> {
  for (const entry of await readdir(path, { withFileTypes: true })) {
    const entryPath = join(path, entry.name)
    if (entry.isDirectory()) await syncTree(entryPath)
    else if (entry.isFile()) await syncDirectory(entryPath)
  }
  await syncDirectory(path)
}

/**
 * Creates a directory and its parents one level at a time. Node's recursive mkdir is avoided, because it loops for ever
 * if creating a directory keeps failing with ENOENT, as in /proc.
 */
export async function makeDirectoryDurably(path: string, mode = 0o700): Promise<void> {
  if (await isDirectory(path)) return

  const parent = dirname(path)
  if (parent !== path && !(await exists(parent))) await makeDirectoryDurably(parent, mode)

  try {
    await mkdir(path, { mode })
  } catch (error) {
    // Another process may have created the directory first.
    if (await isDirectory(path)) return
    throw error
  }

  await syncDirectory(parent)
}

const isDirectory = (path: string): Promise<boolean> =>
  stat(path).then(
    (stats) => stats.isDirectory(),
    () => false,
  )

const exists = (path: string): Promise<boolean> =>
  stat(path).then(
    () => true,
    () => false,
  )
