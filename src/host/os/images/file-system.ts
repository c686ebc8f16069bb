/** Builds a slot's ext2 image from a directory, without mounts or loop devices. */
import { lstatSync, type Stats } from 'node:fs'
import { opendir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { freeBytes, inMebibytes } from '../../base/files/free-space.ts'
import { runProgram } from '../../base/run-program.ts'
import { LABELS } from '../engines/kairos/layout.ts'
import { SlotError } from '../slot-engine.ts'

const BLOCK_BYTES = 4_096
const MIB = 1024 * 1024
/** An image is 6 % larger than its files, to leave space for file system metadata and later manual changes. */
const OVERHEAD = 1.06
const SPARE_BYTES = 16 * MIB
const SPARE_INODES = 1_024
const INODE_BYTES = 256
/** The ext features of the image. The defaults in mke2fs.conf may include features that GRUB or older tools lack. */
const FEATURES = 'none,ext_attr,resize_inode,dir_index,filetype,sparse_super,large_file'

interface TreeSize {
  readonly bytes: number
  readonly inodes: number
}

export async function makeFileSystem(tree: string, path: string, signal?: AbortSignal): Promise<void> {
  const { bytes, inodes } = await sizeOfTree(tree)
  const count = Math.ceil(inodes * OVERHEAD) + SPARE_INODES
  const size = Math.ceil(((bytes + count * INODE_BYTES) * OVERHEAD + SPARE_BYTES) / MIB)
  await checkRoom(dirname(path), bytes + SPARE_BYTES)
  const options = [
    '-t',
    'ext2',
    '-b',
    String(BLOCK_BYTES),
    '-O',
    FEATURES,
    '-m',
    '0',
    '-N',
    String(count),
    '-L',
    LABELS.active,
  ]
  const result = await runProgram('mke2fs', ['-q', '-F', ...options, '-d', tree, path, `${size}M`], {
    env: { LC_ALL: 'C' },
    signal,
  })
  if (result.ok) return
  signal?.throwIfAborted()
  throw new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `mke2fs cannot create a file system from ${tree}: ${result.why.slice(0, 500)}`,
    'e2fsprogs must be installed, and the disk must have enough free space',
  )
}

export async function checkRoom(directory: string, needed: number): Promise<void> {
  const free = await freeBytes(directory)
  if (free >= needed) return
  throw new SlotError(
    'MUSTER_E_SLOT_SPACE',
    `${directory} has ${inMebibytes(free)} free, but the image needs ${inMebibytes(needed)}`,
    'free some space on that file system',
  )
}

/** Counts the bytes and inodes that a directory tree needs. A file with several hard links is counted once. */
async function sizeOfTree(tree: string): Promise<TreeSize> {
  const root = lstatSync(tree)
  const seen = new Set<string>()
  let bytes = 0
  let inodes = 0

  const add = (entry: Stats): void => {
    if (entry.nlink > 1 && !entry.isDirectory()) {
      const key = `${entry.dev}:${entry.ino}`
      if (seen.has(key)) return
      seen.add(key)
    }
    inodes += 1
    bytes += entry.isFile() || entry.isDirectory() ? roundedUp(Math.max(entry.size, 1)) : roundedUp(1)
  }

  const walk = async (directory: string): Promise<void> => {
    for await (const { name } of await opendir(directory)) {
      const path = join(directory, name)
      const entry = lstatSync(path)
      add(entry)
      if (entry.isDirectory() && entry.dev === root.dev) await walk(path)
    }
  }

  add(root)
  await walk(tree)
  return { bytes, inodes }
}

const roundedUp = (bytes: number): number => Math.ceil(bytes / BLOCK_BYTES) * BLOCK_BYTES
