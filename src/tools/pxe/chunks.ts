/** Splits a disk image into checksummed chunks. Chunks of zeros are not transferred. */
import { createHash } from 'node:crypto'
import { open } from 'node:fs/promises'
import { MIB } from './disk-image.ts'

/** A chunk of a disk image, with its offset and size in MiB. */
export interface ImageChunk {
  readonly offset: number
  readonly size: number
  /** The chunk's checksum, or null if the chunk is all zeros. */
  readonly sha256: string | null
}

/** The maximum size of a data chunk, which the installer holds in memory. */
const DATA_CHUNK_MIB_MAX = 32
/**
 * The maximum size of an all-zero chunk of the disk image. The installer reports progress between chunks, so a larger
 * chunk would make the installation appear stuck.
 */
const ZERO_CHUNK_MIB_MAX = 256

/**
 * Splits a disk image into chunks. The first and last MiB hold the partition table and get their own chunks. The
 * installer writes those two last, so that an interrupted installation does not leave a disk that looks complete.
 */
export async function splitIntoChunks(
  path: string,
  sizeMib: number,
  signal: AbortSignal,
): Promise<readonly ImageChunk[]> {
  const chunks: ImageChunk[] = []
  await using file = await open(path)
  const buffer = Buffer.alloc(DATA_CHUNK_MIB_MAX * MIB)
  const zeros = Buffer.alloc(MIB)
  /** The chunk that is still growing. `at` is its offset in MiB, and `hash` is null for a chunk of zeros. */
  let openChunk: { at: number; hash: ReturnType<typeof createHash> | null } | null = null

  const closeChunk = (offsetMib: number): void => {
    if (openChunk !== null) {
      chunks.push({
        offset: openChunk.at,
        size: offsetMib - openChunk.at,
        sha256: openChunk.hash?.digest('hex') ?? null,
      })
    }
    openChunk = null
  }

  for (let offsetMib = 0; offsetMib < sizeMib;) {
    signal.throwIfAborted()
    // The disk image may end in the middle of a MiB. The rest of the buffer is then filled with zeros.
    const { bytesRead } = await file.read(buffer, 0, buffer.length, offsetMib * MIB)
    if (bytesRead === 0) throw new Error(`${path} is shorter than its partition table says`)
    buffer.fill(0, bytesRead)

    for (
      let bufferOffset = 0;
      bufferOffset < bytesRead && offsetMib < sizeMib;
      bufferOffset += MIB, offsetMib++
    ) {
      const mebibyte = buffer.subarray(bufferOffset, bufferOffset + MIB)
      const isZero = mebibyte.equals(zeros)
      const isPartitionTableBoundary = offsetMib === 1 || offsetMib === sizeMib - 1
      const maxMib = isZero ? ZERO_CHUNK_MIB_MAX : DATA_CHUNK_MIB_MAX
      // A new chunk starts at the partition tables, at each change between zeros and data, and at the size limit.
      if (
        isPartitionTableBoundary ||
        openChunk === null ||
        (openChunk.hash === null) !== isZero ||
        offsetMib - openChunk.at === maxMib
      ) {
        closeChunk(offsetMib)
        openChunk = { at: offsetMib, hash: isZero ? null : createHash('sha256') }
      }
      openChunk.hash?.update(mebibyte)
    }
  }

  closeChunk(sizeMib)
  return chunks
}
