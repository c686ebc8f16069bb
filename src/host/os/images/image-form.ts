/** Detects the format of an image file from its magic numbers. */
import { readRange } from '../../base/files/file-part.ts'

export type ImageForm = 'file-system' | 'container' | 'disk' | 'gzip' | 'zstd' | 'text' | 'other'

/** The number of bytes needed to detect the format. The furthest magic number is that of ext, at offset 1,080. */
export const FORM_BYTES = 2_048

export function imageFormOf(head: Buffer): ImageForm {
  const has = (at: number, magic: string): boolean => head.toString('latin1', at, at + magic.length) === magic
  if (has(0, '\x1f\x8b\x08')) return 'gzip'
  if (has(0, '\x28\xb5\x2f\xfd')) return 'zstd'
  if (has(257, 'ustar')) return 'container'
  if (has(512, 'EFI PART')) return 'disk'
  if (has(1_080, '\x53\xef')) return 'file-system'
  if (has(510, '\x55\xaa')) return 'disk'
  const isUtf16 = has(0, '\xff\xfe') || has(0, '\xfe\xff')
  return isUtf16 || !head.includes(0) ? 'text' : 'other'
}

export async function imageFormAt(path: string): Promise<ImageForm> {
  return imageFormOf(await readRange(path, 0, FORM_BYTES))
}
