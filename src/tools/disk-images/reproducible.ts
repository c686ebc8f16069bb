/**
 * Gives the same files the same image digest, on every disk that this computer makes from them. A fleet compares the
 * digest of the system in a disk image with the digests that machines report.
 */
import { open } from 'node:fs/promises'
import { readRange } from '../../host/base/files/file-part.ts'
import { SLOT_LABELS } from '../../host/os/engines/kairos/layout.ts'
import { sealImage } from '../../host/os/engines/kairos/slot-disk.ts'
import { readSuperblock } from '../../host/os/engines/kairos/superblock.ts'
import { changeImage } from '../../host/os/images/debugfs.ts'
import { MOUNT_POINTS } from '../../host/os/images/mount-points.ts'
import { runDiskTool } from './tools.ts'

/** The UUID and directory hash seed of every reproducible image. In a slot, only the seed keeps this value. */
const FIXED_UUID = '6d757374-6572-4f53-8000-000000000001'
/** The offsets of superblock fields in an image (Linux: fs/ext4/ext4.h). */
const SUPERBLOCK_OFFSETS = { inodeCount: 1_024, uuid: 1_128, hashSeed: 1_260 }
/** mke2fs creates the inodes up to lost+found itself. */
const LOST_AND_FOUND_INODE = 11

const uuidBytes = (uuid: string): Buffer => Buffer.from(uuid.replaceAll('-', ''), 'hex')

/** Clears the modification times that unpacking and completing a container image have left. */
export async function clearTimesSince(root: string, startedAtMs: number): Promise<void> {
  const since = new Date(startedAtMs - 1).toISOString()
  await runDiskTool('find', [root, '-newermt', since, '-exec', 'touch', '-h', '-d', '@1', '{}', '+'])
}

/** Removes the random values and the build time from a new file system. Files keep their modification times. */
export async function makeReproducible(image: string): Promise<void> {
  const inodeCount = (await readRange(image, SUPERBLOCK_OFFSETS.inodeCount, 4)).readUInt32LE()
  const inodes = Array.from({ length: inodeCount }, (_, index) => `<${index + 1}>`)
  const generatedInodes = [...inodes.slice(0, LOST_AND_FOUND_INODE), ...Object.keys(MOUNT_POINTS)]

  // These are debugfs commands. `sif` sets a field of an inode, and `ssv` a field of the superblock. `<N>` is inode
  // number N, and `@N` is N seconds after 1970.
  await changeImage(image, [
    // Fix the time that debugfs itself records when it writes the file system.
    'set_current_time @1',
    ...inodes.flatMap((inode) => ['atime', 'ctime', 'crtime'].map((time) => `sif ${inode} ${time} @0`)),
    ...generatedInodes.map((inode) => `sif ${inode} mtime @0`),
    ...['uuid', 'hash_seed'].map((field) => `ssv ${field} ${FIXED_UUID}`),
    ...['mkfs_time', 'lastcheck'].map((field) => `ssv ${field} @1`),
    'ssv kbytes_written 0',
    // Also write the backup superblocks.
    'close_filesys -a',
  ])
}

/** Sets the UUID of the active slot. In a reproducible image nothing else changes, so `restoreUuid` can undo it. */
export async function sealActive(image: string, uuid: string): Promise<void> {
  const superblock = await readSuperblock(image)
  if (superblock?.uuid !== FIXED_UUID || superblock.label !== SLOT_LABELS.active) {
    return await sealImage(image, { label: SLOT_LABELS.active, uuid })
  }

  await using file = await open(image, 'r+')
  await file.write(uuidBytes(uuid), { position: SUPERBLOCK_OFFSETS.uuid })
}

/** @param head the first bytes of a slot's image, which are changed in place */
export function restoreUuid(head: Buffer): void {
  const fixedUuid = uuidBytes(FIXED_UUID)
  if (
    fixedUuid.equals(
      head.subarray(SUPERBLOCK_OFFSETS.hashSeed, SUPERBLOCK_OFFSETS.hashSeed + fixedUuid.length),
    )
  ) {
    fixedUuid.copy(head, SUPERBLOCK_OFFSETS.uuid)
  }
}
