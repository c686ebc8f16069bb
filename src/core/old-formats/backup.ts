/**
 * Reads the comment field of a gzip stream (RFC 1952, 2.3.1). Backups of format level 15 store the cluster
 * settings in that field.
 */

const HEADER_BYTES = 10
const FLAGS_OFFSET = 3
const COMMENT_FLAG = 0x10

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
