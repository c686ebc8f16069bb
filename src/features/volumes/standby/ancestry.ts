/**
 * Stores the ancestry of a volume's directory (core/standby-copies.ts) in `.muster/DIR/paired`, one source per line. The
 * file is on the volume's disk, and its last line identifies the directory. Neither an empty directory on the mount
 * point of a lost disk, nor a directory that has replaced the volume's, therefore has an ancestry.
 */
import { lstat, readFile } from 'node:fs/promises'
import { makeDirectoryDurably, syncDirectory, writeDurably } from '../../../host/base/files/durable-file.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { ANCESTRY_MAX, type Ancestry, ancestrySchema, supersedes } from '../core/standby-copies.ts'
import { dataLocation } from '../machine/fenced-path.ts'
import { workPathOf } from '../machine/volume-machine.ts'

const fileOf = (volume: string): string => workPathOf(volume, 'paired')

/** Returns an ID that survives a rename, or null if there is no directory. File systems reuse inode numbers. */
async function identify(directory: string): Promise<string | null> {
  const stats = await nullIfMissing(lstat(directory, { bigint: true }))
  return stats?.isDirectory() ? `${stats.ino}-${stats.birthtimeNs}` : null
}

/**
 * @param volume the volume's path without symlinks
 * @param isDeleted true if the claim is gone. Its final backup then succeeds a directory that was deleted with it.
 */
export async function readAncestry(volume: string, isDeleted = false): Promise<Ancestry> {
  const text = (await nullIfMissing(readFile(fileOf(volume), 'utf8'))) ?? ''
  const ancestry = ancestrySchema.safeParse(text.split('\n')).data ?? []
  const directoryId = await identify(dataLocation(volume))
  if (directoryId === null) return isDeleted ? ancestry : []

  const [, storedId = directoryId] = ancestry.at(-1)?.split(' ') ?? []
  return storedId === directoryId ? ancestry : []
}

/** Like {@link readAncestry}, but throws if the disk has failed, which the page cache could hide from a read. */
export async function confirmAncestry(volume: string, isDeleted: boolean): Promise<Ancestry> {
  const ancestry = await readAncestry(volume, isDeleted)
  if (ancestry.length > 0) await syncDirectory(workPathOf(volume))
  return ancestry
}

/** Returns what a pass tells the standby about its source. The sender calls `store` once the standby accepts the pass. */
export async function extendAncestry(
  volume: string,
  pairing: string,
): Promise<{ fields: { ancestry: Ancestry; hasSentBefore: boolean }; store(): Promise<void> }> {
  const stored = await readAncestry(volume)
  const source = `${pairing} ${await identify(volume)}`
  const isStored = stored.at(-1) === source
  const ancestry = isStored ? stored : [...stored, source].slice(-ANCESTRY_MAX)
  return {
    fields: { ancestry, hasSentBefore: supersedes(stored, pairing) },
    store: async () => (isStored ? undefined : await write(volume, ancestry)),
  }
}

/** Passes a standby copy's ancestry on to the volume, for the time after `directory` has been renamed to its path. */
export async function inheritAncestry(volume: string, directory: string, ancestry: Ancestry): Promise<void> {
  await write(volume, [...ancestry, `standby ${await identify(directory)}`].slice(-ANCESTRY_MAX))
}

async function write(volume: string, ancestry: Ancestry): Promise<void> {
  await makeDirectoryDurably(workPathOf(volume))
  await writeDurably(fileOf(volume), ancestry.join('\n'))
}
