/** Reads the files of an OCI or `docker save` archive. */
import { posix } from 'node:path'
import type { Readable } from 'node:stream'
import type { ParsedTarEntry } from 'modern-tar'
import { tarEntries } from './tar.ts'

/**
 * Maps the normalized path of each file to the result of `read`. A link gets the result of its target, because Docker
 * stores repeated layers as links. Links are resolved only within the archive.
 */
export async function readImageArchive<T>(
  bytes: Readable,
  read: (file: ParsedTarEntry) => Promise<T>,
): Promise<Map<string, T>> {
  const files = new Map<string, T>()
  const links: [from: string, to: string][] = []
  for await (const entry of tarEntries(bytes)) {
    const { name, type = 'file', linkname = '' } = entry.header
    const path = posix.normalize(name)
    if (type === 'symlink') links.push([path, posix.join(posix.dirname(path), linkname)])
    if (type === 'link') links.push([path, posix.normalize(linkname)])
    if (type === 'file') files.set(path, await read(entry))
  }
  for (const [from, to] of links) {
    const target = files.get(to)
    if (target !== undefined) files.set(from, target)
  }
  return files
}
