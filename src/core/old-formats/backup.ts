/**
 * A backup of level 15 has its settings in the comment of its gzip stream: bytes behind the header, ended by a zero
 * (RFC 1952, 2.3.1). Whoever unpacks the stream skips them. Each function here takes that stream chunk by chunk.
 */

const HEADER_BYTES = 10
const FLAGS_AT = 3
const HAS_COMMENT = 0x10

/** For a stream as zlib makes it, without optional fields. @param comment without a zero */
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

/** Adds the comment, if there is one, to `pieces`, and passes the stream on as it is. */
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
