/**
 * Reads the label and UUID of an ext2/3/4 image from its superblock (Linux: fs/ext4/ext4.h). The label identifies the
 * slot. The UUID is the first half of the image's digest, and identifies the image.
 */
import { readRange } from '../../../base/files/file-part.ts'
import { nullIfMissing } from '../../../base/files/read.ts'

export interface Superblock {
  readonly label: string
  readonly uuid: string
}

const SUPERBLOCK_OFFSET = 1_024
const MAGIC_OFFSET = 0x38
const MAGIC = 0xef53
const UUID_OFFSET = 0x68
const LABEL_OFFSET = 0x78
const LABEL_BYTES = 16
const READ_BYTES = LABEL_OFFSET + LABEL_BYTES

/** Reads an ext file system's label and UUID. Returns null if the file is missing or has no ext superblock. */
export async function readSuperblock(path: string, partitionOffset = 0): Promise<Superblock | null> {
  const bytes = await nullIfMissing(readRange(path, partitionOffset + SUPERBLOCK_OFFSET, READ_BYTES))
  return bytes === null || bytes.length < READ_BYTES ? null : parseSuperblock(bytes)
}

function parseSuperblock(bytes: Uint8Array): Superblock | null {
  const view = Buffer.from(bytes)
  if (view.length < READ_BYTES || view.readUInt16LE(MAGIC_OFFSET) !== MAGIC) return null

  const label = view.subarray(LABEL_OFFSET, LABEL_OFFSET + LABEL_BYTES).toString('latin1')
  return {
    label: label.replace(/\0[\s\S]*$/, ''),
    uuid: formatUuid(view.subarray(UUID_OFFSET, UUID_OFFSET + 16).toString('hex')),
  }
}

export const uuidOfDigest = (digest: string): string => formatUuid(digest.slice(0, 32))

const formatUuid = (hex: string): string =>
  [hex.slice(0, 8), hex.slice(8, 12), hex.slice(12, 16), hex.slice(16, 20), hex.slice(20, 32)].join('-')
