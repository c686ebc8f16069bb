/**
 * The exchange of blocks.ts between two machines, as the data of a file request. Each message is packed, and follows its
 * length: first a piece's length with its IDs, then the lacking blocks in packs.
 */
import { promisify } from 'node:util'
import { zstdCompress, zstdDecompress } from 'node:zlib'
import { decode, encode } from 'it-length-prefixed'
import { ProtocolViolation } from '../../net/p2p/streams/typed-stream.ts'
import type { BlockIndex } from './block-index.ts'
import { BLOCK_BYTES, idsOf, lackingIn, type PieceWithGaps } from './blocks.ts'

/** Each piece costs a round trip. */
export const PIECE_BYTES = 1024 * BLOCK_BYTES
/** A cut loses at most one pack. */
const PACK_BYTES = 64 * BLOCK_BYTES
const LENGTH_BYTES = 4

const message = async (bytes: Uint8Array): Promise<Uint8Array> =>
  encode.single(await promisify(zstdCompress)(bytes)).subarray()

/** The sender's side, for one piece. */
export async function* asBlocks(
  piece: Uint8Array,
  hearLacks: () => Promise<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const head = Buffer.concat([Buffer.alloc(LENGTH_BYTES), await idsOf(piece)])
  head.writeUInt32BE(piece.length)
  yield await message(head)
  const lacking = lackingIn(piece, await hearLacks())
  for (let at = 0; at < lacking.length; at += PACK_BYTES)
    yield await message(lacking.subarray(at, at + PACK_BYTES))
}

/** The receiver's side. Yields the file's own bytes. */
export async function* fromBlocks(
  data: AsyncIterable<Uint8Array>,
  index: BlockIndex,
  sayLacks: (lacks: Uint8Array) => Promise<void>,
): AsyncGenerator<Uint8Array, void, undefined> {
  let piece: PieceWithGaps | null = null
  for await (const packed of decode(data, { maxDataLength: 2 * PACK_BYTES })) {
    const bytes = await promisify(zstdDecompress)(packed.subarray(), { maxOutputLength: PACK_BYTES })
    if (piece === null || piece.isWhole) {
      const length = bytes.readUInt32BE()
      piece = length > PIECE_BYTES ? null : await index.pieceOf(bytes.subarray(LENGTH_BYTES), length)
      if (piece === null) throw new ProtocolViolation('its IDs of blocks do not fit their piece')
      await sayLacks(piece.lacks)
    } else if (!piece.fill(bytes)) throw new ProtocolViolation('it sends blocks that nobody asked for')
    yield* piece.take()
  }
}
