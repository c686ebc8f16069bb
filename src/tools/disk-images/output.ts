/** Checks the output path of an image command, so that no file is overwritten by accident. */
import { existsSync, lstatSync } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { errorText } from '../../core/base/error-text.ts'
import { readRange } from '../../host/base/files/file-part.ts'
import { readSuperblock } from '../../host/os/engines/kairos/superblock.ts'
import { type DiskImage, MIB, readDiskImage } from '../pxe/disk-image.ts'
import { DiskError } from './errors.ts'

/** The hint for an unusable output directory. USB sticks often use FAT, which lacks owners, links and large files. */
export const OUTPUT_LOCATION_HINT =
  'choose another location with --output: an existing directory with enough free space, on a Linux file system such as ext4'

const MOVE_HINT = 'move the existing file, or choose another path with --output'

/** Throws if the output path exists, unless it is a disk image that muster built and no machine has used. */
export async function refuseUnlessUnusedDisk(output: string): Promise<void> {
  const stats = lstatSync(output, { throwIfNoEntry: false })
  const disk = stats?.isFile() ? await readDiskImage(output).catch(() => null) : null
  if (stats === undefined || disk === null) return refuseExisting(output)

  const sign = await findSignOfUse(disk, stats.size)
  if (sign === null) return
  throw new DiskError('MUSTER_E_DISK_FILE', `${output} may hold a machine’s data, because ${sign}`, MOVE_HINT)
}

/** The byte offsets of fields in an ext4 partition (Linux: fs/ext4/ext4.h). */
const EXT4_OFFSETS = { blockCount: 0x404, mountTime: 0x42c }
const BLOCK_BYTES = 4_096

async function findSignOfUse(
  { path, partitionOffsets }: DiskImage,
  fileBytes: number,
): Promise<string | null> {
  const offset = partitionOffsets.get('persistent')
  if (offset === undefined || (await readSuperblock(path, offset))?.label !== 'COS_PERSISTENT') {
    return 'its data partition is encrypted or cannot be read'
  }

  const readField = async (field: keyof typeof EXT4_OFFSETS): Promise<number> =>
    Buffer.from(await readRange(path, offset + EXT4_OFFSETS[field], 4)).readUInt32LE()

  // e2fsck resets the mount count, but not the time of the last mount.
  if ((await readField('mountTime')) !== 0) return 'its data partition has been mounted'
  // A built image ends with the data partition and one MiB for the backup GPT.
  const builtBytes = offset + (await readField('blockCount')) * BLOCK_BYTES + MIB
  return fileBytes > builtBytes ? 'it has been enlarged' : null
}

export function refuseExisting(output: string): void {
  if (!existsSync(output)) return
  throw new DiskError('MUSTER_E_DISK_FILE', `${output} already exists`, MOVE_HINT)
}

export async function makeSiblingWorkDirectory(output: string): Promise<string> {
  try {
    return await mkdtemp(`${output}.parts-`)
  } catch (error) {
    throw outputWriteError(output, error)
  }
}

export const outputWriteError = (output: string, cause: unknown): DiskError =>
  new DiskError(
    'MUSTER_E_DISK_FILE',
    `cannot write to the directory that contains ${output}: ${errorText(cause)}`,
    OUTPUT_LOCATION_HINT,
    {
      cause,
    },
  )
