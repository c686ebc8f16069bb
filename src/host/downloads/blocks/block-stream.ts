/**
 * Encodes the delta transfer of blocks.ts as the data stream of a file request. Messages are compressed and
 * length-prefixed. For each chunk, the sender sends its length and block IDs, then the missing blocks in batches.
 */
import { promisify } from 'node:util'
import { zstdCompress, zstdDecompress } from 'node:zlib'
import { decode, encode } from 'it-length-prefixed'
import { ProtocolViolation } from '../../net/p2p/streams/typed-stream.ts'
import type { BlockIndex } from './block-index.ts'
import { BLOCK_BYTES, computeBlockIds, type PartialChunk, selectMissingBlocks } from './blocks.ts'

/** A delta transfer processes an OS image in chunks of this size. Each chunk costs one network round trip. */
export const DELTA_CHUNK_BYTES = 1024 * BLOCK_BYTES
/** Missing blocks are compressed in batches of this size. A dropped connection loses at most one batch. */
const BATCH_BYTES = 64 * BLOCK_BYTES
const LENGTH_BYTES = 4

const encodeMessage = async (bytes: Uint8Array): Promise<Uint8Array> =>
  encode.single(await promisify(zstdCompress)(bytes)).subarray()

/** Encodes one chunk of an image: first its block IDs, then the blocks that the receiver reports as missing. */
export async function* encodeDeltaChunk(
  chunk: Uint8Array,
  receiveMissing: () => Promise<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const header = Buffer.concat([Buffer.alloc(LENGTH_BYTES), await computeBlockIds(chunk)])
  header.writeUInt32BE(chunk.length)
  yield await encodeMessage(header)

  const missingBlocks = selectMissingBlocks(chunk, await receiveMissing())
  for (let offset = 0; offset < missingBlocks.length; offset += BATCH_BYTES) {
    yield await encodeMessage(missingBlocks.subarray(offset, offset + BATCH_BYTES))
  }
}

/** Decodes a delta transfer on the receiver, and yields the bytes of the reconstructed file. */
export async function* decodeDeltaTransfer(
  data: AsyncIterable<Uint8Array>,
  index: BlockIndex,
  sendMissing: (missingBitmap: Uint8Array) => Promise<void>,
): AsyncGenerator<Uint8Array, void, undefined> {
  let chunk: PartialChunk | null = null
  for await (const compressed of decode(data, { maxDataLength: 2 * BATCH_BYTES })) {
    const bytes = await promisify(zstdDecompress)(compressed.subarray(), { maxOutputLength: BATCH_BYTES })
    if (chunk === null || chunk.isComplete) {
      const length = bytes.readUInt32BE()
      chunk =
        length > DELTA_CHUNK_BYTES ? null : await index.assembleChunk(bytes.subarray(LENGTH_BYTES), length)
      if (chunk === null) throw new ProtocolViolation('the peer sent the wrong number of block IDs')
      await sendMissing(chunk.missingBitmap)
    } else if (!chunk.fill(bytes)) {
      throw new ProtocolViolation('the peer sent blocks that were not requested')
    }

    yield* chunk.takeReadyBytes()
  }
}
