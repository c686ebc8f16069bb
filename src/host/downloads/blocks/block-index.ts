/**
 * Indexes the blocks of this machine's OS images for delta transfers. Blocks are verified when read, so a damaged or
 * missing image only means that more data is downloaded. No file stays open, because an open file can prevent
 * remounting the slot partition read-only.
 */
import { type FileHandle, open } from 'node:fs/promises'
import { crc32 } from 'node:zlib'
import {
  BLOCK_BYTES,
  BLOCK_ID_BYTES,
  BLOCKS_PER_STEP,
  computeBlockId,
  PartialChunk,
  splitIntoBlocks,
  ZERO_BLOCK_ID,
} from './blocks.ts'

/**
 * The size of the hash table of local OS image blocks. It takes 32 MiB, and indexes at most 12 GiB of distinct blocks.
 */
const BUCKET_COUNT = 2 ** 22
const ENTRIES_MAX = 0.75 * BUCKET_COUNT
/**
 * The maximum number of blocks per OS image file. A block's location is `file * BLOCKS_PER_FILE_MAX + block`. Files are
 * numbered from 1, so that the location 0 can mean "not found".
 */
const BLOCKS_PER_FILE_MAX = 2 ** 28

/**
 * Consecutive blocks of an OS image download that already exist in a local file, and can be copied in a single read.
 */
interface BlockRun {
  readonly firstBlock: number
  readonly location: number
  count: number
}

export class BlockIndex {
  readonly #paths: readonly string[]
  readonly #checksums = new Uint32Array(BUCKET_COUNT)
  /** The hash table's values: the location (file and block number) of each OS image block, or 0 for an empty bucket. */
  readonly #locations = new Uint32Array(BUCKET_COUNT)
  #entryCount = 0

  private constructor(paths: readonly string[]) {
    this.#paths = paths
  }

  /** Builds the index by reading the files. If the signal aborts, returns the partial index. */
  static async of(paths: readonly string[], signal?: AbortSignal): Promise<BlockIndex> {
    const index = new BlockIndex(paths)
    const readBuffer = Buffer.alloc(BLOCKS_PER_STEP * BLOCK_BYTES)

    await index.#forEachFile(async (file, baseLocation) => {
      for (let blockNumber = 0; signal?.aborted !== true; blockNumber += BLOCKS_PER_STEP) {
        const { bytesRead } = await file.read(readBuffer, 0, readBuffer.length, blockNumber * BLOCK_BYTES)
        if (bytesRead === 0) return
        for (const [i, block] of splitIntoBlocks(readBuffer.subarray(0, bytesRead)).entries()) {
          index.#add(crc32(block), baseLocation + blockNumber + i)
        }
      }
    })

    return index
  }

  /**
   * Builds a chunk of an OS image from the blocks that exist locally, leaving gaps for the blocks to download. `ids`
   * has one hash per block. Returns null if the number of hashes does not match `length`.
   */
  async assembleChunk(ids: Buffer, length: number): Promise<PartialChunk | null> {
    if (length <= 0 || ids.length !== Math.ceil(length / BLOCK_BYTES) * BLOCK_ID_BYTES) return null

    const bytes = Buffer.alloc(length)
    const idAt = (i: number): Buffer => ids.subarray(i * BLOCK_ID_BYTES, (i + 1) * BLOCK_ID_BYTES)
    // The buffer starts as zeros, so every block except the all-zero ones is a gap to fill.
    const gaps = new Set(splitIntoBlocks(bytes).flatMap((_, i) => (ZERO_BLOCK_ID.equals(idAt(i)) ? [] : i)))

    const runs: BlockRun[] = []
    for (const firstBlock of gaps) {
      const location = this.#locations[this.#findBucket(idAt(firstBlock).readUInt32BE())] ?? 0
      const run = runs.at(-1)
      const continuesRun =
        run !== undefined &&
        firstBlock - run.firstBlock === run.count &&
        location - run.location === run.count
      if (continuesRun && run.count < BLOCKS_PER_STEP) run.count += 1
      else if (location !== 0) runs.push({ firstBlock, location, count: 1 })
    }

    await this.#forEachFile(async (file, baseLocation) => {
      for (const { firstBlock, location, count } of runs) {
        if (location < baseLocation || location >= baseLocation + BLOCKS_PER_FILE_MAX) continue
        const part = bytes.subarray(firstBlock * BLOCK_BYTES, (firstBlock + count) * BLOCK_BYTES)
        await file.read(part, 0, part.length, (location - baseLocation) * BLOCK_BYTES)
        for (const [i, block] of splitIntoBlocks(part).entries()) {
          if (computeBlockId(block).equals(idAt(firstBlock + i))) gaps.delete(firstBlock + i)
        }
      }
    })

    return new PartialChunk(bytes, [...gaps])
  }

  async #forEachFile(read: (file: FileHandle, baseLocation: number) => Promise<void>): Promise<void> {
    for (const [i, path] of this.#paths.entries()) {
      try {
        await using file = await open(path, 'r')
        await read(file, (i + 1) * BLOCKS_PER_FILE_MAX)
      } catch {
        // Skip a local image file that cannot be read. The blocks that it would have supplied are downloaded instead.
      }
    }
  }

  #add(checksum: number, location: number): void {
    const bucket = this.#findBucket(checksum)
    if (this.#locations[bucket] !== 0 || this.#entryCount >= ENTRIES_MAX) return

    this.#checksums[bucket] = checksum
    this.#locations[bucket] = location
    this.#entryCount += 1
  }

  /** Returns the bucket that holds this checksum, or else the next empty bucket (linear probing). */
  #findBucket(checksum: number): number {
    let bucket = checksum % BUCKET_COUNT
    while (this.#locations[bucket] !== 0 && this.#checksums[bucket] !== checksum) {
      bucket = (bucket + 1) % BUCKET_COUNT
    }
    return bucket
  }
}
