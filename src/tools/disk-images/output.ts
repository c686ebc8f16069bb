/** Checks the output path of an image command, so that no file is overwritten by accident. */
import { existsSync, lstatSync } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { errorText } from '../../core/base/error-text.ts'
import { readDiskImage } from '../pxe/disk-image.ts'
import { DiskError } from './errors.ts'

/** The hint for an unusable output directory. USB sticks often use FAT, which lacks owners, links and large files. */
export const OUTPUT_LOCATION_HINT =
  'choose another location with --output: an existing directory with enough free space, on a Linux file system such as ext4'

/** Prevents overwriting unrelated files: throws if the output path exists and is not a disk image built by muster. */
export async function refuseUnlessDiskImage(output: string): Promise<void> {
  const isFile = lstatSync(output, { throwIfNoEntry: false })?.isFile() === true
  if (!isFile || (await readDiskImage(output).catch(() => null)) === null) refuseExisting(output)
}

export function refuseExisting(output: string): void {
  if (!existsSync(output)) return
  const hint = 'move the existing file, or choose another path with --output'
  throw new DiskError('MUSTER_E_DISK_FILE', `${output} already exists`, hint)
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
