/**
 * Sends only those blocks of an image that the receiver lacks, like RAUC's adaptive updates. For each piece of the image:
 *
 *     → the IDs of its blocks
 *     ← one bit for each block that is in none of the receiver's slots
 *     → these blocks, packed with Zstandard
 *
 * A file system begins each file at a block, so a file that only moved has the same blocks, and no rolling checksum is
 * needed. The IDs only save bytes: the SHA-256 of the whole image decides whether it is right.
 */
import { hash } from 'node:crypto'
import { setImmediate as breathe } from 'node:timers/promises'
import { crc32 } from 'node:zlib'

export const BLOCK_BYTES = 4096
/** A CRC-32, by which gigabytes are indexed quickly, and 8 bytes of the SHA-256. They are 0.3 % of an image. */
export const ID_BYTES = 12
/** Hashing more at once would hold up heartbeats. */
export const STEP_BLOCKS = 256

const ZEROS = Buffer.alloc(BLOCK_BYTES)

function computeId(block: Uint8Array): Buffer {
  const id = hash('sha256', block, 'buffer').subarray(0, ID_BYTES)
  id.writeUInt32BE(crc32(block))
  return id
}

export const ID_OF_ZEROS = computeId(ZEROS)

export const idOf = (block: Uint8Array): Buffer => (ZEROS.equals(block) ? ID_OF_ZEROS : computeId(block))

/** The last one may be short. */
export const blocksOf = (piece: Uint8Array): Uint8Array[] =>
  Array.from({ length: Math.ceil(piece.length / BLOCK_BYTES) }, (_, i) =>
    piece.subarray(i * BLOCK_BYTES, (i + 1) * BLOCK_BYTES),
  )

export async function idsOf(piece: Uint8Array): Promise<Buffer> {
  const ids: Buffer[] = []
  for (const block of blocksOf(piece)) if (ids.push(idOf(block)) % STEP_BLOCKS === 0) await breathe()
  return Buffer.concat(ids)
}

/** @param lacks the receiver's {@link PieceWithGaps.lacks} */
export const lackingIn = (piece: Uint8Array, lacks: Uint8Array): Buffer =>
  Buffer.concat(blocksOf(piece).filter((_, i) => ((lacks[i >> 3] ?? 0) >> (i & 7)) & 1))

/** A piece at the receiver, which waits for the blocks that it lacks. */
export class PieceWithGaps {
  readonly lacks: Buffer
  readonly #bytes: Buffer
  readonly #gaps: number[]
  #taken = 0

  /** @param gaps numbers of blocks, in their order */
  constructor(bytes: Buffer, gaps: number[]) {
    this.#bytes = bytes
    this.#gaps = gaps
    this.lacks = Buffer.alloc(Math.ceil(bytes.length / BLOCK_BYTES / 8))
    for (const i of gaps) this.lacks[i >> 3] = (this.lacks[i >> 3] ?? 0) | (1 << (i & 7))
  }

  get isWhole(): boolean {
    return this.#gaps.length === 0
  }

  /** Fills the next gaps. @returns false if the blocks do not fit them */
  fill(lacking: Uint8Array): boolean {
    for (const block of blocksOf(lacking)) {
      const at = (this.#gaps.shift() ?? Number.POSITIVE_INFINITY) * BLOCK_BYTES
      if (block.length !== Math.min(BLOCK_BYTES, this.#bytes.length - at)) return false
      this.#bytes.set(block, at)
    }
    return lacking.length > 0
  }

  /** The bytes before the first gap that were not taken yet, in steps. */
  *take(): Generator<Buffer> {
    const end = Math.min(this.#bytes.length, (this.#gaps[0] ?? Number.POSITIVE_INFINITY) * BLOCK_BYTES)
    while (this.#taken < end) {
      const step = this.#bytes.subarray(this.#taken, Math.min(end, this.#taken + STEP_BLOCKS * BLOCK_BYTES))
      this.#taken += step.length
      yield step
    }
  }
}
