/** Detects the format of an image file from its magic numbers. */
import { readRange } from '../../base/files/file-part.ts'

export type ImageFormat = 'file-system' | 'container' | 'disk' | 'gzip' | 'zstd' | 'text' | 'other'

/** The number of bytes needed to detect the format. The furthest magic number is that of ext, at offset 1,080. */
export const FORMAT_HEADER_BYTES = 2_048

export function detectImageFormat(head: Buffer): ImageFormat {
  const hasMagic = (offset: number, magic: string): boolean =>
    head.toString('latin1', offset, offset + magic.length) === magic

  if (hasMagic(0, '\x1f\x8b\x08')) return 'gzip'
  if (hasMagic(0, '\x28\xb5\x2f\xfd')) return 'zstd'
  if (hasMagic(257, 'ustar')) return 'container'
  if (hasMagic(512, 'EFI PART')) return 'disk'
  if (hasMagic(1_080, '\x53\xef')) return 'file-system'
  if (hasMagic(510, '\x55\xaa')) return 'disk'

  const isUtf16 = hasMagic(0, '\xff\xfe') || hasMagic(0, '\xfe\xff')
  return isUtf16 || !head.includes(0) ? 'text' : 'other'
}

export async function readImageFormat(path: string): Promise<ImageFormat> {
  return detectImageFormat(await readRange(path, 0, FORMAT_HEADER_BYTES))
}
