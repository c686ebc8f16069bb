/**
 * Reads and writes the comment field of a gzip stream (RFC 1952, 2.3.1). Backups of format level 15 store the cluster
 * settings in that field.
 */

const HEADER_BYTES = 10
const FLAGS_AT = 3
const HAS_COMMENT = 0x10

/** Inserts a comment, which must contain no zero byte, into a gzip stream that has no optional header fields. */
export function commentWriter(comment: Uint8Array): (chunk: Uint8Array) => Uint8Array[] {
  const header: number[] = []
  return (chunk) => {
    const missing = HEADER_BYTES - header.length
    if (missing === 0) return [chunk]
    header.push(...chunk.subarray(0, missing))
    if (header.length < HEADER_BYTES) return []
    return [
      Uint8Array.from(header.with(FLAGS_AT, HAS_COMMENT)),
      comment,
      Uint8Array.of(0),
      chunk.subarray(missing),
    ]
  }
}

/** Returns a pass-through filter for a gzip stream, which copies the header's comment field into `pieces`. */
export function commentReader(pieces: Uint8Array[], bytesMax: number): (chunk: Uint8Array) => Uint8Array[] {
  let isOver = false
  let at = 0
  return (chunk) => {
    isOver ||= (chunk[FLAGS_AT - at] ?? HAS_COMMENT) !== HAS_COMMENT
    if (isOver) return [chunk]
    if (at > bytesMax) throw new Error('its settings are too long')
    const rest = chunk.subarray(Math.max(0, HEADER_BYTES - at))
    const end = rest.indexOf(0)
    isOver = end >= 0
    pieces.push(isOver ? rest.subarray(0, end) : rest)
    at += chunk.length
    return [chunk]
  }
}
