/** The output file, which must not exist yet. */
import { existsSync } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { errorText } from '../../core/base/error-text.ts'
import { DiskError } from './errors.ts'

/** USB sticks often have FAT: no owners, links or large files. */
export const ANOTHER_PLACE =
  'name another place with --output: an existing directory with enough free space, on a Linux file system such as ext4'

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
