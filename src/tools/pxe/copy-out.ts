import { runDiskTool } from '../disk-images/tools.ts'

/**
 * Skips links and what is missing. @param image with `?offset=` if the file system begins later in the file
 */
export async function copyOut(
  image: string,
  files: readonly (readonly [from: string, to: string])[],
  signal?: AbortSignal,
): Promise<void> {
  const requests = files.map(([from, to]) => `dump "${from}" "${to}"\n`)
  await runDiskTool('debugfs', ['-f', '-', image], { input: requests.join(''), signal })
}
