/** Parses checksum files in `sha256sum` format. */
import { basename } from 'node:path'

export const CHECKSUM_LINE = /^([0-9a-fA-F]{64})[ \t]+\*?(\S+)$/

export function checksumIn(
  list: string,
  name: string,
): { readonly sha256: string } | { readonly error: 'has no line' | 'has several lines' } {
  const found = list
    .split('\n')
    .map((line) => CHECKSUM_LINE.exec(line.trim()))
    .filter((line) => line !== null)
    .filter((line) => basename(line[2] ?? '') === name)
  const [sha256, ...others] = new Set(found.map((line) => (line[1] ?? '').toLowerCase()))
  if (sha256 !== undefined && others.length === 0) return { sha256 }
  return { error: sha256 === undefined ? 'has no line' : 'has several lines' }
}
