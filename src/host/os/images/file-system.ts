/** Builds a slot's ext2 image from a directory, without mounts or loop devices. */
import { lstatSync, type Stats } from 'node:fs'
import { opendir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { formatMebibytes, freeBytes } from '../../base/files/free-space.ts'
import { runProgram } from '../../base/run-program.ts'
import { SLOT_LABELS } from '../engines/kairos/layout.ts'
import { SlotError } from '../slot-engine.ts'

const BLOCK_BYTES = 4_096
const MIB = 1024 * 1024
/** An image is 6 % larger than its files, to leave space for file system metadata and later manual changes. */
const OVERHEAD_FACTOR = 1.06
const SPARE_BYTES = 16 * MIB
const SPARE_INODES = 1_024
const INODE_BYTES = 256
/** The ext features of the image. The defaults in mke2fs.conf may include features that GRUB or older tools lack. */
const EXT_FEATURES = 'none,ext_attr,resize_inode,dir_index,filetype,sparse_super,large_file'

interface TreeSize {
  readonly bytes: number
  readonly inodes: number
}

export async function makeFileSystem(tree: string, path: string, signal?: AbortSignal): Promise<void> {
  const { bytes, inodes } = await sizeOfTree(tree)
  const inodeCount = Math.ceil(inodes * OVERHEAD_FACTOR) + SPARE_INODES
  const sizeMiB = Math.ceil(((bytes + inodeCount * INODE_BYTES) * OVERHEAD_FACTOR + SPARE_BYTES) / MIB)
  await requireFreeSpace(dirname(path), bytes + SPARE_BYTES)

  const options = [
    '-t',
    'ext2',
    '-b',
    String(BLOCK_BYTES),
    '-O',
    EXT_FEATURES,
    '-m',
    '0',
    '-N',
    String(inodeCount),
    '-L',
    SLOT_LABELS.active,
  ]
  const result = await runProgram('mke2fs', ['-q', '-F', ...options, '-d', tree, path, `${sizeMiB}M`], {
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

export async function requireFreeSpace(directory: string, neededBytes: number): Promise<void> {
  const availableBytes = await freeBytes(directory)
  if (availableBytes >= neededBytes) return
  throw new SlotError(
    'MUSTER_E_SLOT_SPACE',
    `${directory} has ${formatMebibytes(availableBytes)} free, but the image needs ${formatMebibytes(neededBytes)}`,
    'free some space on that file system',
  )
}

/** Counts the bytes and inodes that a directory tree needs. A file with several hard links is counted once. */
async function sizeOfTree(tree: string): Promise<TreeSize> {
  const root = lstatSync(tree)
  const seenInodes = new Set<string>()
  let bytes = 0
  let inodes = 0

  const countEntry = (entry: Stats): void => {
    if (entry.nlink > 1 && !entry.isDirectory()) {
      const key = `${entry.dev}:${entry.ino}`
      if (seenInodes.has(key)) return
      seenInodes.add(key)
    }
    inodes += 1
    bytes +=
      entry.isFile() || entry.isDirectory() ? roundUpToBlocks(Math.max(entry.size, 1)) : roundUpToBlocks(1)
  }

  const walk = async (directory: string): Promise<void> => {
    for await (const { name } of await opendir(directory)) {
      const path = join(directory, name)
      const entry = lstatSync(path)
      countEntry(entry)
      if (entry.isDirectory() && entry.dev === root.dev) await walk(path)
    }
  }

  countEntry(root)
  await walk(tree)
  return { bytes, inodes }
}

const roundUpToBlocks = (bytes: number): number => Math.ceil(bytes / BLOCK_BYTES) * BLOCK_BYTES
