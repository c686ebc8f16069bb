/**
 * Reads and writes the comment field of a gzip stream (RFC 1952, 2.3.1). Backups of format level 15 store the cluster
 * settings in that field.
 */

const HEADER_BYTES = 10
const FLAGS_OFFSET = 3
const COMMENT_FLAG = 0x10

/** Inserts a comment, which must contain no zero byte, into a gzip stream that has no optional header fields. */
export function gzipCommentWriter(comment: Uint8Array): (chunk: Uint8Array) => Uint8Array[] {
  const header: number[] = []

  return (chunk) => {
    const missingBytes = HEADER_BYTES - header.length
    if (missingBytes === 0) return [chunk]

    header.push(...chunk.subarray(0, missingBytes))
    if (header.length < HEADER_BYTES) return []

    return [
      Uint8Array.from(header.with(FLAGS_OFFSET, COMMENT_FLAG)),
      comment,
      Uint8Array.of(0),
      chunk.subarray(missingBytes),
    ]
  }
}

/** Returns a pass-through filter for a gzip stream, which copies the header's comment field into `commentChunks`. */
export function gzipCommentReader(
  commentChunks: Uint8Array[],
  bytesMax: number,
): (chunk: Uint8Array) => Uint8Array[] {
  let isCommentFinished = false
  let streamOffset = 0

  return (chunk) => {
    // Only one chunk contains the flags byte of the gzip header.
    const flags = chunk[FLAGS_OFFSET - streamOffset]
    const hasOtherFlags = flags !== undefined && flags !== COMMENT_FLAG
    isCommentFinished ||= hasOtherFlags
    if (isCommentFinished) return [chunk]
    if (streamOffset > bytesMax) throw new Error('its settings are too long')

    const afterHeader = chunk.subarray(Math.max(0, HEADER_BYTES - streamOffset))
    const terminatorIndex = afterHeader.indexOf(0)
    isCommentFinished = terminatorIndex >= 0
    commentChunks.push(isCommentFinished ? afterHeader.subarray(0, terminatorIndex) : afterHeader)

    streamOffset += chunk.length
    return [chunk]
  }
}
