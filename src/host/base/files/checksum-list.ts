/** Parses checksum files in `sha256sum` format. */
import { basename } from 'node:path'

export const CHECKSUM_LINE = /^([0-9a-fA-F]{64})[ \t]+\*?(\S+)$/

/** Looks up a file's SHA-256 by its base name. Lines with different checksums for that name are an error. */
export function findChecksum(
  list: string,
  fileName: string,
): { readonly sha256: string } | { readonly error: 'has no line' | 'has several lines' } {
  const matchingLines = list
    .split('\n')
    .map((line) => CHECKSUM_LINE.exec(line.trim()))
    .filter((line) => line !== null)
    .filter((line) => basename(line[2] ?? '') === fileName)

  const [sha256, ...conflictingChecksums] = new Set(
    matchingLines.map((line) => (line[1] ?? '').toLowerCase()),
  )
  if (sha256 !== undefined && conflictingChecksums.length === 0) return { sha256 }
  return { error: sha256 === undefined ? 'has no line' : 'has several lines' }
}
