/** Measures and formats free disk space. */
import { statfs } from 'node:fs/promises'

/** Returns the free space of a file system, excluding the blocks reserved for root. */
export async function freeBytes(path: string): Promise<number> {
  const { bavail, bsize } = await statfs(path)
  return bavail * bsize
}

/** Formats a size in MiB. Rounds up, so that freeing the displayed amount is always enough. */
export const formatMebibytes = (bytes: number): string => `${Math.ceil(bytes / 2 ** 20)} MiB`
