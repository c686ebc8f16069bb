/** The output file, which takes no other file's place by accident. */
import { existsSync, lstatSync } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { errorText } from '../../core/base/error-text.ts'
import { readDiskImage } from '../pxe/disk-image.ts'
import { DiskError } from './errors.ts'

/** USB sticks often have FAT: no owners, links or large files. */
export const ANOTHER_PLACE =
  'name another place with --output: an existing directory with enough free space, on a Linux file system such as ext4'

/** Lets an earlier disk image pass, but no other file, and no device. */
export async function refuseAllButDisk(output: string): Promise<void> {
  const isFile = lstatSync(output, { throwIfNoEntry: false })?.isFile() === true
  if (!isFile || (await readDiskImage(output).catch(() => null)) === null) refuseExisting(output)
}

export function refuseExisting(output: string): void {
  if (!existsSync(output)) return
  const hint = 'move it away, or name another file with --output'
  throw new DiskError('MUSTER_E_DISK_FILE', `${output} already exists`, hint)
}

export async function workBeside(output: string): Promise<string> {
  try {
    return await mkdtemp(`${output}.parts-`)
  } catch (error) {
    throw unwritten(output, error)
  }
}

export const unwritten = (output: string, cause: unknown): DiskError =>
  new DiskError('MUSTER_E_DISK_FILE', `cannot write beside ${output}: ${errorText(cause)}`, ANOTHER_PLACE, {
    cause,
  })
