/**
 * Implements delta transfer of OS images, like RAUC's adaptive updates. The exchange for each chunk of an image is:
 *
 *     → the IDs of the chunk's blocks
 *     ← a bitmap of the blocks that are in none of the receiver's slots
 *     → the missing blocks, compressed with Zstandard
 *
 * File systems align files to blocks, so a moved file keeps its blocks and no rolling checksum is needed. Block IDs are
 * only an optimisation: integrity comes from the SHA-256 of the whole image.
 */
import { hash } from 'node:crypto'
import { setImmediate as breathe } from 'node:timers/promises'
import { crc32 } from 'node:zlib'

export const BLOCK_BYTES = 4096
/** A block ID is a CRC-32 (for fast indexing) plus 8 bytes of the SHA-256. The IDs total 0.3 % of an image. */
export const BLOCK_ID_BYTES = 12
/** The number of blocks to hash before yielding to the event loop, so that heartbeats are not delayed. */
export const BLOCKS_PER_STEP = 256

const ZERO_BLOCK = Buffer.alloc(BLOCK_BYTES)

function computeId(block: Uint8Array): Buffer {
  const id = hash('sha256', block, 'buffer').subarray(0, BLOCK_ID_BYTES)
  id.writeUInt32BE(crc32(block))
  return id
}

export const ZERO_BLOCK_ID = computeId(ZERO_BLOCK)

export const computeBlockId = (block: Uint8Array): Buffer =>
  ZERO_BLOCK.equals(block) ? ZERO_BLOCK_ID : computeId(block)

/** Splits a chunk of an OS image into fixed-size blocks for delta transfer. The last block may be shorter. */
export const splitIntoBlocks = (chunk: Uint8Array): Uint8Array[] =>
  Array.from({ length: Math.ceil(chunk.length / BLOCK_BYTES) }, (_, i) =>
    chunk.subarray(i * BLOCK_BYTES, (i + 1) * BLOCK_BYTES),
  )

export async function computeBlockIds(chunk: Uint8Array): Promise<Buffer> {
  const ids: Buffer[] = []
  for (const block of splitIntoBlocks(chunk)) {
    // `push` returns the new length, so this yields to the event loop after every BLOCKS_PER_STEP blocks.
    if (ids.push(computeBlockId(block)) % BLOCKS_PER_STEP === 0) await breathe()
  }
  return Buffer.concat(ids)
}

/** Concatenates the blocks of an image chunk that the downloading peer needs. The bitmap has one bit per block. */
export const selectMissingBlocks = (chunk: Uint8Array, missingBitmap: Uint8Array): Buffer =>
  Buffer.concat(splitIntoBlocks(chunk).filter((_, i) => ((missingBitmap[i >> 3] ?? 0) >> (i & 7)) & 1))

/** A partly assembled chunk of an image, waiting for the sender to supply the missing blocks. */
export class PartialChunk {
  readonly missingBitmap: Buffer
  readonly #bytes: Buffer
  readonly #gaps: number[]
  #yieldedBytes = 0

  /** @param gaps the indexes of the blocks in `bytes` that must still be downloaded, in ascending order */
  constructor(bytes: Buffer, gaps: number[]) {
    this.#bytes = bytes
    this.#gaps = gaps
    this.missingBitmap = Buffer.alloc(Math.ceil(bytes.length / BLOCK_BYTES / 8))
    for (const i of gaps) this.missingBitmap[i >> 3] = (this.missingBitmap[i >> 3] ?? 0) | (1 << (i & 7))
  }

  get isComplete(): boolean {
    return this.#gaps.length === 0
  }

  /**
   * Fills the next gaps of this OS image chunk with downloaded blocks. Returns false if their size or number is wrong.
   */
  fill(missingBlocks: Uint8Array): boolean {
    for (const block of splitIntoBlocks(missingBlocks)) {
      const offset = (this.#gaps.shift() ?? Number.POSITIVE_INFINITY) * BLOCK_BYTES
      if (block.length !== Math.min(BLOCK_BYTES, this.#bytes.length - offset)) return false
      this.#bytes.set(block, offset)
    }
    return missingBlocks.length > 0
  }

  /** Yields this OS image chunk's data from where the last call stopped, up to the first block not yet downloaded. */
  *takeReadyBytes(): Generator<Buffer> {
    const end = Math.min(this.#bytes.length, (this.#gaps[0] ?? Number.POSITIVE_INFINITY) * BLOCK_BYTES)
    while (this.#yieldedBytes < end) {
      const slice = this.#bytes.subarray(
        this.#yieldedBytes,
        Math.min(end, this.#yieldedBytes + BLOCKS_PER_STEP * BLOCK_BYTES),
      )
      this.#yieldedBytes += slice.length
      yield slice
    }
  }
}
