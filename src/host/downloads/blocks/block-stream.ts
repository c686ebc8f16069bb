/**
 * Encodes the delta transfer of blocks.ts as the data stream of a file request. Messages are compressed and
 * length-prefixed. For each piece, the sender sends its length and block IDs, then the missing blocks in batches.
 */
import { promisify } from 'node:util'
import { zstdCompress, zstdDecompress } from 'node:zlib'
import { decode, encode } from 'it-length-prefixed'
import { ProtocolViolation } from '../../net/p2p/streams/typed-stream.ts'
import type { BlockIndex } from './block-index.ts'
import { BLOCK_BYTES, idsOf, lackingIn, type PieceWithGaps } from './blocks.ts'

/** A delta transfer processes an OS image in chunks of this size. Each chunk costs one network round trip. */
export const PIECE_BYTES = 1024 * BLOCK_BYTES
/** Missing blocks are compressed in batches of this size. A dropped connection loses at most one batch. */
const BATCH_BYTES = 64 * BLOCK_BYTES
const LENGTH_BYTES = 4

const message = async (bytes: Uint8Array): Promise<Uint8Array> =>
  encode.single(await promisify(zstdCompress)(bytes)).subarray()

/** Encodes one piece of an image: first its block IDs, then the blocks that the receiver reports as missing. */
export async function* asBlocks(
  piece: Uint8Array,
  receiveMissing: () => Promise<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const head = Buffer.concat([Buffer.alloc(LENGTH_BYTES), await idsOf(piece)])
  head.writeUInt32BE(piece.length)
  yield await message(head)
  const lacking = lackingIn(piece, await receiveMissing())
  for (let at = 0; at < lacking.length; at += BATCH_BYTES) {
    yield await message(lacking.subarray(at, at + BATCH_BYTES))
  }
}

/** Decodes a delta transfer on the receiver, and yields the bytes of the reconstructed file. */
export async function* fromBlocks(
  data: AsyncIterable<Uint8Array>,
  index: BlockIndex,
  sendMissing: (lacks: Uint8Array) => Promise<void>,
): AsyncGenerator<Uint8Array, void, undefined> {
  let piece: PieceWithGaps | null = null
  for await (const packed of decode(data, { maxDataLength: 2 * BATCH_BYTES })) {
    const bytes = await promisify(zstdDecompress)(packed.subarray(), { maxOutputLength: BATCH_BYTES })
    if (piece === null || piece.isWhole) {
      const length = bytes.readUInt32BE()
      piece = length > PIECE_BYTES ? null : await index.pieceOf(bytes.subarray(LENGTH_BYTES), length)
      if (piece === null) throw new ProtocolViolation('the peer sent the wrong number of block IDs')
      await sendMissing(piece.lacks)
    } else if (!piece.fill(bytes)) {
      throw new ProtocolViolation('the peer sent blocks that were not requested')
    }
    yield* piece.take()
  }
}
