import { statfs } from 'node:fs/promises'

/** Without root's reserve. */
export async function freeBytes(path: string): Promise<number> {
  const { bavail, bsize } = await statfs(path)
  return bavail * bsize
}

/** Rounded up: freeing that much is enough. */
export const inMebibytes = (bytes: number): string => `${Math.ceil(bytes / 2 ** 20)} MiB`
