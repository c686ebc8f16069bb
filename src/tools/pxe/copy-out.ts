/** Extracts files from an ext4 image with debugfs. */
import { runDiskTool } from '../disk-images/tools.ts'

/**
 * Extracts files from an ext4 image. Skips symlinks and missing files.
 * @param image a path, with `?offset=` for a partition inside a disk image
 */
export async function copyOut(
  image: string,
  files: readonly (readonly [from: string, to: string])[],
  signal?: AbortSignal,
): Promise<void> {
  const requests = files.map(([from, to]) => `dump "${from}" "${to}"\n`)
  await runDiskTool('debugfs', ['-f', '-', image], { input: requests.join(''), signal })
}
