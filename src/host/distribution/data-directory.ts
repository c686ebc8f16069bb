/** Moves and copies datastore directories atomically and durably. Old data is kept, never deleted. */
import { constants, existsSync, readdirSync } from 'node:fs'
import { cp, lstat, readdir, rename, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { makeDirectoryDurably, syncDirectory, syncTree } from '../base/files/durable-file.ts'
import { freeBytes, inMebibytes } from '../base/files/free-space.ts'
import { noSpace } from './datastore-problems.ts'
import type { Marker } from './marker.ts'

export async function moveAside(directory: string, epoch: number): Promise<string> {
  let aside: string
  let n = 1
  do aside = `${directory}.aside-${epoch}-${n++}`
  while (existsSync(aside))
  await rename(directory, aside)
  await syncDirectory(dirname(directory))
  return aside
}

/**
 * Replaces a data directory with one that `make` creates. Returns where the old data was moved, or null if none
 * existed.
 */
export async function replaceData(
  directory: string,
  epoch: number,
  make: (part: string) => Promise<void>,
): Promise<string | null> {
  const part = `${directory}.part`
  await rm(part, { recursive: true, force: true })
  await makeDirectoryDurably(part)
  try {
    await make(part)
    await syncTree(part)
  } catch (error) {
    // Remove the partial data: the disk may be full, and the old datastore needs the space if it resumes.
    await rm(part, { recursive: true, force: true }).catch(() => undefined)
    throw error
  }
  const aside = existsSync(directory) ? await moveAside(directory, epoch) : null
  await rename(part, directory)
  await syncDirectory(dirname(directory))
  return aside
}

/** Disk space that must remain free after a copy, because etcd allocates its write-ahead log in 64 MiB files. */
const SPARE_BYTES = 192 * 2 ** 20

/** Makes a safety copy of the directory. Returns the copy's path, or null if the copy already exists. */
export async function copyAside(directory: string, name: string): Promise<string | null> {
  const aside = `${directory}.aside-${name}`
  if (existsSync(aside)) return null
  const part = `${directory}.part`
  await rm(part, { recursive: true, force: true })
  await checkFreeSpace(directory)
  try {
    await cp(directory, part, { recursive: true, preserveTimestamps: true, mode: constants.COPYFILE_FICLONE })
    await syncTree(part)
  } catch (error) {
    // Remove the partial copy: the disk may be full, and the datastore needs the space.
    await rm(part, { recursive: true, force: true }).catch(() => undefined)
    throw error
  }
  await rename(part, aside)
  await syncDirectory(dirname(directory))
  return aside
}

async function checkFreeSpace(directory: string): Promise<void> {
  const free = await freeBytes(directory)
  const needed = (await bytesIn(directory)) + SPARE_BYTES
  if (free >= needed) return
  throw noSpace(
    `muster must first make a safety copy of ${directory}, which needs ${inMebibytes(needed)}, but only ${inMebibytes(free)} are free`,
  )
}

export async function bytesIn(path: string): Promise<number> {
  const found = await lstat(path)
  if (!found.isDirectory()) return found.size
  let bytes = 0
  for (const entry of await readdir(path, { recursive: true, withFileTypes: true })) {
    if (entry.isFile()) bytes += (await lstat(join(entry.parentPath, entry.name))).size
  }
  return bytes
}

export async function restoreCopy(directory: string, name: string): Promise<void> {
  const aside = `${directory}.aside-${name}`
  if (!existsSync(aside)) return
  const part = `${directory}.part`
  await rm(part, { recursive: true, force: true })
  if (existsSync(directory)) await rename(directory, part)
  await rename(aside, directory)
  await syncDirectory(dirname(directory))
  await rm(part, { recursive: true, force: true })
}

export const copyNameBeforeRestore = ({ genesis, epoch }: Marker): string =>
  `before-${epoch}-${genesis.slice(0, 12)}`

/**
 * Rolls back an interrupted restore by putting back the copy of the data directory that was made before the restore.
 * Does nothing if the directory's metadata (`found`) shows that the restore completed.
 */
export async function undoRestore(directory: string, found: Marker | null, wanted: Marker): Promise<void> {
  const isOther = found === null ? existsSync(directory) : found.genesis !== wanted.genesis
  if (isOther) return
  const last = found?.epoch ?? wanted.epoch - 1
  for (let { epoch } = wanted; epoch > last; epoch--) {
    await restoreCopy(directory, copyNameBeforeRestore({ ...wanted, epoch }))
  }
}

export function asideOf(directory: string): string[] {
  const parent = dirname(directory)
  return namesIn(parent)
    .filter((name) => name.startsWith(`${basename(directory)}.aside-`))
    .sort()
    .map((name) => join(parent, name))
}

/** The placeholder entry for an unreadable directory, so that the directory is not mistaken for an empty one. */
export const UNREADABLE = '(unreadable)'

export function namesIn(path: string): string[] {
  try {
    return readdirSync(path)
  } catch (error) {
    const code = errorCode(error)
    return code === 'ENOENT' || code === 'ENOTDIR' ? [] : [UNREADABLE]
  }
}
