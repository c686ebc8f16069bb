/** Moves and copies datastore directories atomically and durably. Old data is kept, never deleted. */
import { constants, existsSync, readdirSync } from 'node:fs'
import { cp, lstat, readdir, rename, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { makeDirectoryDurably, syncDirectory, syncTree } from '../base/files/durable-file.ts'
import { formatMebibytes, freeBytes } from '../base/files/free-space.ts'
import { noSpace } from './datastore-problems.ts'
import type { Marker } from './marker.ts'

/** Renames a data directory to an unused `.aside-EPOCH-N` name, and returns the new path. */
export async function quarantineDirectory(directory: string, epoch: number): Promise<string> {
  let backupPath: string
  let suffix = 1
  do backupPath = `${directory}.aside-${epoch}-${suffix++}`
  while (existsSync(backupPath))

  await rename(directory, backupPath)
  await syncDirectory(dirname(directory))
  return backupPath
}

/**
 * Replaces a data directory with one that `createData` fills. Returns where the old data was moved, or null if none
 * existed.
 */
export async function replaceDataDirectory(
  directory: string,
  epoch: number,
  createData: (partialPath: string) => Promise<void>,
): Promise<string | null> {
  const partialPath = `${directory}.part`
  await rm(partialPath, { recursive: true, force: true })
  await makeDirectoryDurably(partialPath)

  try {
    await createData(partialPath)
    await syncTree(partialPath)
  } catch (error) {
    // Remove the partial data: the disk may be full, and the old datastore needs the space if it resumes.
    await rm(partialPath, { recursive: true, force: true }).catch(() => undefined)
    throw error
  }

  const backupPath = existsSync(directory) ? await quarantineDirectory(directory, epoch) : null
  await rename(partialPath, directory)
  await syncDirectory(dirname(directory))
  return backupPath
}

/** Disk space that must remain free after a copy, because etcd allocates its write-ahead log in 64 MiB files. */
const MIN_FREE_BYTES = 192 * 2 ** 20

/** Makes a safety copy of the directory. Returns the copy's path, or null if the copy already exists. */
export async function makeSafetyCopy(directory: string, name: string): Promise<string | null> {
  const backupPath = `${directory}.aside-${name}`
  if (existsSync(backupPath)) return null

  const partialPath = `${directory}.part`
  await rm(partialPath, { recursive: true, force: true })
  await checkFreeSpace(directory)

  try {
    await cp(directory, partialPath, {
      recursive: true,
      preserveTimestamps: true,
      mode: constants.COPYFILE_FICLONE,
    })
    await syncTree(partialPath)
  } catch (error) {
    // Remove the partial copy: the disk may be full, and the datastore needs the space.
    await rm(partialPath, { recursive: true, force: true }).catch(() => undefined)
    throw error
  }

  await rename(partialPath, backupPath)
  await syncDirectory(dirname(directory))
  return backupPath
}

async function checkFreeSpace(directory: string): Promise<void> {
  const availableBytes = await freeBytes(directory)
  const neededBytes = (await totalFileBytes(directory)) + MIN_FREE_BYTES
  if (availableBytes >= neededBytes) return

  throw noSpace(
    `muster must first make a safety copy of ${directory}, which needs ${formatMebibytes(neededBytes)}, but only ${formatMebibytes(availableBytes)} are free`,
  )
}

export async function totalFileBytes(path: string): Promise<number> {
  const stats = await lstat(path)
  if (!stats.isDirectory()) return stats.size

  let bytes = 0
  for (const entry of await readdir(path, { recursive: true, withFileTypes: true })) {
    if (entry.isFile()) bytes += (await lstat(join(entry.parentPath, entry.name))).size
  }
  return bytes
}

/** Replaces the directory with its safety copy called `name`. Does nothing if that copy does not exist. */
export async function restoreSafetyCopy(directory: string, name: string): Promise<void> {
  const backupPath = `${directory}.aside-${name}`
  if (!existsSync(backupPath)) return

  const partialPath = `${directory}.part`
  await rm(partialPath, { recursive: true, force: true })
  if (existsSync(directory)) await rename(directory, partialPath)
  await rename(backupPath, directory)
  await syncDirectory(dirname(directory))

  await rm(partialPath, { recursive: true, force: true })
}

/** Returns the name of the safety copy that is made before the restore that begins this epoch. */
export const copyNameBeforeRestore = ({ genesis, epoch }: Marker): string =>
  `before-${epoch}-${genesis.slice(0, 12)}`

/**
 * Rolls back an interrupted restore by putting back the copy of the data directory that was made before the restore.
 * Does nothing if the directory's metadata (`storedMarker`) shows that the restore completed.
 */
export async function undoRestore(
  directory: string,
  storedMarker: Marker | null,
  desired: Marker,
): Promise<void> {
  const isOtherCluster =
    storedMarker === null ? existsSync(directory) : storedMarker.genesis !== desired.genesis
  if (isOtherCluster) return

  const storedEpoch = storedMarker?.epoch ?? desired.epoch - 1
  for (let { epoch } = desired; epoch > storedEpoch; epoch--) {
    await restoreSafetyCopy(directory, copyNameBeforeRestore({ ...desired, epoch }))
  }
}

/** Lists the safety copies and the moved-away versions of a data directory. */
export function listQuarantined(directory: string): string[] {
  const parent = dirname(directory)
  return listDirectoryNames(parent)
    .filter((name) => name.startsWith(`${basename(directory)}.aside-`))
    .sort()
    .map((name) => join(parent, name))
}

/** The placeholder entry for an unreadable directory, so that the directory is not mistaken for an empty one. */
export const UNREADABLE_ENTRY = '(unreadable)'

/** Lists a directory's entries: none if it is missing, and only {@link UNREADABLE_ENTRY} if it is unreadable. */
export function listDirectoryNames(path: string): string[] {
  try {
    return readdirSync(path)
  } catch (error) {
    const code = errorCode(error)
    return code === 'ENOENT' || code === 'ENOTDIR' ? [] : [UNREADABLE_ENTRY]
  }
}
