/**
 * A gzip stream may have a comment of any length: bytes behind its header, ended by a zero (RFC 1952, 2.3.1).
 * Whoever unpacks the stream skips it.
 */

const HEADER_BYTES = 10
const FLAGS_AT = 3
const HAS_COMMENT = 0x10

/** @param gzip as zlib makes it: without optional fields @param comment without a zero */
export async function* withComment(gzip: AsyncIterable<Buffer>, comment: string): AsyncGenerator<Buffer> {
  let head: Buffer | null = Buffer.alloc(0)
  for await (const chunk of gzip) {
    if (head === null) {
      yield chunk
      continue
    }
    head = Buffer.concat([head, chunk])
    if (head.length < HEADER_BYTES) continue
    head[FLAGS_AT] = HAS_COMMENT
    yield Buffer.concat([
      head.subarray(0, HEADER_BYTES),
      Buffer.from(`${comment}\0`),
      head.subarray(HEADER_BYTES),
    ])
    head = null
  }
}

/** Passes the stream on as it is. `found` is not called if there is no comment. */
export async function* notingComment(
  gzip: AsyncIterable<Buffer>,
  bytesMax: number,
  found: (comment: string) => void,
): AsyncGenerator<Buffer> {
  let pieces: Buffer[] | null = []
  let at = 0
  for await (const chunk of gzip) {
    const flags = chunk[FLAGS_AT - at]
    if (flags !== undefined && flags !== HAS_COMMENT) pieces = null
    if (pieces !== null) {
      if (at > bytesMax) throw new Error('its settings are too long')
      const rest = chunk.subarray(Math.max(0, HEADER_BYTES - at))
      const end = rest.indexOf(0)
      pieces.push(end < 0 ? rest : rest.subarray(0, end))
      if (end >= 0) {
        found(Buffer.concat(pieces).toString('utf8'))
        pieces = null
      }
    }
    at += chunk.length
    yield chunk
  }
}
