/** A disk with the partitions of a preinstalled Windows. Each partition contains only its file system signature. */
import { open } from 'node:fs/promises'
import { execa } from 'execa'

const MIB = 1024 * 1024
const TABLE = `label: gpt
start=1MiB, size=100MiB, type=C12A7328-F81F-11D2-BA4B-00A0C93EC93B, name="EFI system partition"
start=101MiB, size=16MiB, type=E3C9E316-0B5C-4DB8-817D-F92DF00215AE, name="Microsoft reserved partition"
start=117MiB, type=EBD0A0A2-B9E5-4433-87C0-68B6B72699C7, name="Basic data partition"
`

/** Creates the disk as a sparse file, and returns its path. */
export async function makeWindowsDisk(path: string, bytes: number): Promise<string> {
  await using file = await open(path, 'wx')
  await file.truncate(bytes)
  await execa('sfdisk', ['-q', '--no-reread', '--no-tell-kernel', path], { input: TABLE })
  await file.write('FAT32   ', MIB + 82)
  await file.write('NTFS    ', 117 * MIB + 3)
  return path
}
