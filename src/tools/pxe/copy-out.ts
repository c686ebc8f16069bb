/** Extracts files from an ext4 image with debugfs. */
import { mkdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import { DiskError } from '../disk-images/errors.ts'
import { runDiskTool } from '../disk-images/tools.ts'

/** Whether a path that an image supplies stays in its directory, and fits into one debugfs command. */
export const isPlainPath = (path: string): boolean =>
  /^[^"\p{Cc}]{1,512}$/u.test(path) && !path.split('/').includes('..')

/**
 * Extracts files from an ext4 image, and creates their parent directories. Skips symlinks and missing files.
 * @param image a path, with `?offset=` for a partition inside a disk image
 */
export async function extractFromImage(
  image: string,
  files: readonly (readonly [from: string, to: string])[],
  signal?: AbortSignal,
): Promise<void> {
  for (const [from, to] of files) {
    if (!isPlainPath(from)) {
      throw new DiskError(
        'MUSTER_E_DISK_SYSTEM',
        `the OS image names the invalid path ${JSON.stringify(from.slice(0, 200))}`,
        'build the image again',
      )
    }
    await mkdir(dirname(to), { recursive: true })
  }

  const commands = files.map(([from, to]) => `dump "${from}" "${to}"\n`)
  await runDiskTool('debugfs', ['-f', '-', image], { input: commands.join(''), signal })
}
