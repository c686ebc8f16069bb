/**
 * Indexes the blocks of this machine's OS images for delta transfers. Blocks are verified when read, so a damaged or
 * missing image only means that more data is downloaded. No file stays open, because an open file can prevent
 * remounting the slot partition read-only.
 */
import { type FileHandle, open } from 'node:fs/promises'
import { crc32 } from 'node:zlib'
import { BLOCK_BYTES, blocksOf, ID_BYTES, ID_OF_ZEROS, idOf, PieceWithGaps, STEP_BLOCKS } from './blocks.ts'

/**
 * The size of the hash table of local OS image blocks. It takes 32 MiB, and indexes at most 12 GiB of distinct blocks.
 */
const BUCKETS = 2 ** 22
const ENTRIES_MAX = 0.75 * BUCKETS
/** The maximum number of blocks per OS image file. A block's location is encoded as `file * FILE_BLOCKS + block`. */
const FILE_BLOCKS = 2 ** 28

/**
 * Consecutive blocks of an OS image download that already exist in a local file, and can be copied in a single read.
 */
interface Run {
  readonly first: number
  readonly place: number
  count: number
}

export class BlockIndex {
  readonly #paths: readonly string[]
  readonly #sums = new Uint32Array(BUCKETS)
  /** The hash table's values: the location (file and block number) of each OS image block, or 0 for an empty bucket. */
  readonly #places = new Uint32Array(BUCKETS)
  #entries = 0

  private constructor(paths: readonly string[]) {
    this.#paths = paths
  }

  /** Builds the index by reading the files. If the signal aborts, returns the partial index. */
  static async of(paths: readonly string[], signal?: AbortSignal): Promise<BlockIndex> {
    const index = new BlockIndex(paths)
    const step = Buffer.alloc(STEP_BLOCKS * BLOCK_BYTES)
    await index.#inEachFile(async (file, base) => {
      for (let at = 0; signal?.aborted !== true; at += STEP_BLOCKS) {
        const { bytesRead } = await file.read(step, 0, step.length, at * BLOCK_BYTES)
        if (bytesRead === 0) return
        for (const [i, block] of blocksOf(step.subarray(0, bytesRead)).entries()) {
          index.#add(crc32(block), base + at + i)
        }
      }
    })
    return index
  }

  /**
   * Builds a chunk of an OS image from the blocks that exist locally, leaving gaps for the blocks to download. `ids`
   * has one hash per block. Returns null if the number of hashes does not match `length`.
   */
  async pieceOf(ids: Buffer, length: number): Promise<PieceWithGaps | null> {
    if (length <= 0 || ids.length !== Math.ceil(length / BLOCK_BYTES) * ID_BYTES) return null
    const bytes = Buffer.alloc(length)
    const idAt = (i: number): Buffer => ids.subarray(i * ID_BYTES, (i + 1) * ID_BYTES)
    const gaps = new Set(blocksOf(bytes).flatMap((_, i) => (ID_OF_ZEROS.equals(idAt(i)) ? [] : i)))
    const runs: Run[] = []
    for (const first of gaps) {
      const place = this.#places[this.#bucketOf(idAt(first).readUInt32BE())] ?? 0
      const run = runs.at(-1)
      const follows = run !== undefined && first - run.first === run.count && place - run.place === run.count
      if (follows && run.count < STEP_BLOCKS) run.count += 1
      else if (place !== 0) runs.push({ first, place, count: 1 })
    }
    await this.#inEachFile(async (file, base) => {
      for (const { first, place, count } of runs) {
        if (place < base || place >= base + FILE_BLOCKS) continue
        const part = bytes.subarray(first * BLOCK_BYTES, (first + count) * BLOCK_BYTES)
        await file.read(part, 0, part.length, (place - base) * BLOCK_BYTES)
        for (const [i, block] of blocksOf(part).entries()) {
          if (idOf(block).equals(idAt(first + i))) gaps.delete(first + i)
        }
      }
    })
    return new PieceWithGaps(bytes, [...gaps])
  }

  async #inEachFile(read: (file: FileHandle, base: number) => Promise<void>): Promise<void> {
    for (const [i, path] of this.#paths.entries()) {
      try {
        await using file = await open(path, 'r')
        await read(file, (i + 1) * FILE_BLOCKS)
      } catch {
        // Skip a local image file that cannot be read. The blocks that it would have supplied are downloaded instead.
      }
    }
  }

  #add(sum: number, place: number): void {
    const bucket = this.#bucketOf(sum)
    if (this.#places[bucket] !== 0 || this.#entries >= ENTRIES_MAX) return
    this.#sums[bucket] = sum
    this.#places[bucket] = place
    this.#entries += 1
  }

  /** Returns the bucket that holds this checksum, or else the next empty bucket (linear probing). */
  #bucketOf(sum: number): number {
    let bucket = sum % BUCKETS
    while (this.#places[bucket] !== 0 && this.#sums[bucket] !== sum) bucket = (bucket + 1) % BUCKETS
    return bucket
  }
}
