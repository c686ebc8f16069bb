/** Reads a whole stream into memory. Stops reading and returns null if the stream exceeds `maxBytes`. */
export async function readLimited(
  stream: AsyncIterable<{ subarray(): Uint8Array }>,
  maxBytes: number,
): Promise<Buffer | null> {
  const chunks: Uint8Array[] = []
  let length = 0
  for await (const chunk of stream) {
    // libp2p streams yield lists of buffers, which `subarray` joins.
    const bytes = chunk.subarray()
    length += bytes.length
    if (length > maxBytes) return null
    chunks.push(bytes)
  }
  return Buffer.concat(chunks)
}
