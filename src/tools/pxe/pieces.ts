/** Splits a disk image into checksummed chunks. Chunks of zeros are not transferred. */
import { createHash } from 'node:crypto'
import { open } from 'node:fs/promises'
import { MIB } from './disk-image.ts'

/** A chunk of a disk image, with its offset and size in MiB. */
export interface Piece {
  readonly at: number
  readonly size: number
  /** The chunk's checksum, or null if the chunk is all zeros. */
  readonly sha256: string | null
}

/** The maximum size of a data chunk, which the installer holds in memory. */
const PIECE_MIB = 32
/**
 * The maximum size of an all-zero chunk of the disk image. The installer reports progress between chunks, so a larger
 * chunk would make the installation appear stuck.
 */
const ZEROS_MIB = 256

/**
 * Splits a disk image into chunks. The first and last MiB hold the partition table and get their own chunks. The
 * installer writes those two last, so that an interrupted installation does not leave a disk that looks complete.
 */
export async function piecesOf(path: string, size: number, signal: AbortSignal): Promise<readonly Piece[]> {
  const pieces: Piece[] = []
  await using file = await open(path)
  const buffer = Buffer.alloc(PIECE_MIB * MIB)
  const zeros = Buffer.alloc(MIB)
  let begun: { at: number; hash: ReturnType<typeof createHash> | null } | null = null

  const end = (at: number): void => {
    if (begun !== null) {
      pieces.push({ at: begun.at, size: at - begun.at, sha256: begun.hash?.digest('hex') ?? null })
    }
    begun = null
  }

  for (let at = 0; at < size; ) {
    signal.throwIfAborted()
    // The disk image may end in the middle of a MiB. The rest of the buffer is then filled with zeros.
    const { bytesRead } = await file.read(buffer, 0, buffer.length, at * MIB)
    if (bytesRead === 0) throw new Error(`${path} is shorter than its partition table says`)
    buffer.fill(0, bytesRead)
    for (let from = 0; from < bytesRead && at < size; from += MIB, at++) {
      const one = buffer.subarray(from, from + MIB)
      const isZero = one.equals(zeros)
      const isApart = at === 1 || at === size - 1
      const most = isZero ? ZEROS_MIB : PIECE_MIB
      if (isApart || begun === null || (begun.hash === null) !== isZero || at - begun.at === most) {
        end(at)
        begun = { at, hash: isZero ? null : createHash('sha256') }
      }
      begun.hash?.update(one)
    }
  }
  end(size)
  return pieces
}
