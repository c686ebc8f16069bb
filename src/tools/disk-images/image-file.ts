/**
 * Streams an OS image from a local file. For a disk image, only the active slot is read. The token and the rest of the
 * cloud-config are on another partition, and are not read.
 */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import { pipeline } from 'node:stream'
import { createGunzip, createZstdDecompress } from 'node:zlib'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { HintedError } from '../../core/base/hinted-error.ts'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { runProgram, streamProgram } from '../../host/base/run-program.ts'
import { fileTooLargeError } from '../../host/downloads/errors.ts'
import { findInode, imageHasPath } from '../../host/os/images/debugfs.ts'
import { detectImageFormat, FORMAT_HEADER_BYTES, readImageFormat } from '../../host/os/images/image-format.ts'
import type { UploadRequest } from '../../host/os/sources/upload-requests.ts'
import { type DiskImage, readDiskImage } from '../pxe/disk-image.ts'
import { DiskError } from './errors.ts'
import { restoreUuid } from './reproducible.ts'

export interface ImageFile {
  readonly name: string
  readonly form: UploadRequest['form']
  /** Whether the file is a disk image, of which `read` streams only the active slot. */
  readonly isInDisk: boolean
  /** Streams the image. Each call starts from the beginning. */
  read(): AsyncIterable<Uint8Array>
}

/**
 * The name of a marker file on a disk image's OEM partition. It exists if the OS supports
 * `muster upgrade --with-config`.
 */
export const EMBEDDED_CONFIG_MARKER = '.carries-config'

export const supportsEmbeddedConfig = ({ path, partitionOffsets }: DiskImage): Promise<boolean> =>
  imageHasPath(`${path}?offset=${partitionOffsets.get('oem')}`, EMBEDDED_CONFIG_MARKER)

const READ_CHUNK_BYTES = 1024 ** 2
const ACTIVE_IMAGE_PATH = '/cOS/active.img'
const SUPPORTED_FORMATS_HINT =
  'specify a disk image created by `muster image build` or `image make`, an archive created by `docker save`, or a file system image that contains a kernel and an initrd'

const fileError = (message: string, hint: string): DiskError =>
  new DiskError('MUSTER_E_DISK_FILE', message, hint)

export async function openImageFile(name: string): Promise<ImageFile> {
  const path = resolve(name)
  try {
    if (!(await stat(path)).isFile()) {
      throw fileError(
        `${name} is not a file`,
        `${SUPPORTED_FORMATS_HINT}; to use a directory, pass dir:PATH on a cluster member`,
      )
    }

    const outerFormat = await readImageFormat(path)
    const read = outerFormat === 'disk' ? await activeSlotReader(path) : await unpackedReader(path)
    return {
      name,
      form: await detectForm(name, read()),
      isInDisk: outerFormat === 'disk',
      read: () => withReadErrors(name, read()),
    }
  } catch (error) {
    throw toReadError(name, error)
  }
}

/** Returns a reader for a file, which decompresses gzip or Zstandard if necessary. */
export async function unpackedReader(path: string): Promise<ImageFile['read']> {
  const outerFormat = await readImageFormat(path)
  const openRawStream = () => createReadStream(path, { highWaterMark: READ_CHUNK_BYTES })
  if (outerFormat !== 'gzip' && outerFormat !== 'zstd') return openRawStream

  const createDecompressor = outerFormat === 'gzip' ? createGunzip : createZstdDecompress
  return () => pipeline(openRawStream(), createDecompressor({ chunkSize: READ_CHUNK_BYTES }), () => undefined)
}

async function detectForm(name: string, bytes: AsyncIterable<Uint8Array>): Promise<ImageFile['form']> {
  for await (const head of rechunk(bytes, FORMAT_HEADER_BYTES)) {
    const form = detectImageFormat(head)
    if (form === 'file-system' || form === 'container' || form === 'other') return form
    if (form === 'text') {
      throw fileError(`${name} is a text file, not an operating system`, SUPPORTED_FORMATS_HINT)
    }
    throw fileError(`${name} is a compressed disk image, or is compressed twice`, 'unpack it first')
  }
  throw fileError(`${name} is empty`, SUPPORTED_FORMATS_HINT)
}

async function activeSlotReader(path: string): Promise<ImageFile['read']> {
  // Add the sbin directories, because usually only root has them in PATH.
  process.env.PATH = `${process.env.PATH}:/usr/sbin:/sbin`
  for (const binary of ['sfdisk', 'debugfs']) {
    if ((await runProgram(binary, ['-V'])).errno === 'ENOENT') {
      throw new DiskError(
        'MUSTER_E_DISK_TOOLS',
        `${binary} is required to read a disk image, but is not installed`,
        'on Debian and Ubuntu: `apt install fdisk e2fsprogs`',
      )
    }
  }

  const statePartition = `${path}?offset=${(await readDiskImage(path)).partitionOffsets.get('state')}`
  const inode = await findInode(statePartition, ACTIVE_IMAGE_PATH)
  if (inode?.type !== 'regular') {
    throw fileError(`the disk image ${path} contains no operating system`, SUPPORTED_FORMATS_HINT)
  }

  return async function* () {
    const debugfs = streamProgram('debugfs', ['-R', `cat ${ACTIVE_IMAGE_PATH}`, statePartition])
    let bytesRead = 0
    try {
      for await (const chunk of rechunk(debugfs.output, READ_CHUNK_BYTES)) {
        if (bytesRead === 0) restoreUuid(chunk)
        bytesRead += chunk.length
        yield chunk
      }
    } finally {
      debugfs.stop()
    }

    // Check that the whole OS image was read, because debugfs exits with 0 even if its output is incomplete.
    if (bytesRead !== inode.size) {
      throw new Error(`the OS image on the disk is truncated after ${bytesRead} of ${inode.size} bytes`)
    }
  }
}

async function* withReadErrors(name: string, bytes: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  try {
    yield* bytes
  } catch (error) {
    throw toReadError(name, error)
  }
}

function toReadError(name: string, error: unknown): Error {
  if (error instanceof HintedError) return error
  if (errorCode(error) === 'ENOENT') return fileError(`${name} does not exist`, SUPPORTED_FORMATS_HINT)
  if (errorCode(error) === 'EACCES') {
    return fileError(
      `no permission to read ${name}`,
      `if root owns the file, run \`sudo chown "$USER" ${name}\``,
    )
  }
  return fileError(
    `${name} cannot be read: ${errorText(error)}`,
    'the file may be damaged: build or copy it again',
  )
}

export async function measureImage({
  name,
  read,
}: ImageFile): Promise<Pick<UploadRequest, 'sha256' | 'size'>> {
  const hash = createHash('sha256')
  let size = 0
  for await (const chunk of read()) {
    hash.update(chunk)
    size += chunk.length
    if (size > ARTEFACT_BYTES_MAX) throw fileTooLargeError(name, size)
  }

  return { sha256: hash.digest('hex'), size }
}

/** Splits a stream into chunks of `size` bytes, after skipping `skipBytes`. The last chunk may be shorter. */
export async function* rechunk(
  bytes: AsyncIterable<Uint8Array>,
  size: number,
  skipBytes = 0,
): AsyncGenerator<Buffer> {
  let outputChunk = Buffer.allocUnsafe(size)
  let filledBytes = 0
  let skippedBytes = 0

  for await (const chunk of bytes) {
    let inputOffset = Math.min(chunk.length, skipBytes - skippedBytes)
    skippedBytes += inputOffset

    while (inputOffset < chunk.length) {
      const copiedBytes = Math.min(chunk.length - inputOffset, size - filledBytes)
      outputChunk.set(chunk.subarray(inputOffset, inputOffset + copiedBytes), filledBytes)
      inputOffset += copiedBytes
      filledBytes += copiedBytes
      if (filledBytes < size) continue
      yield outputChunk
      outputChunk = Buffer.allocUnsafe(size)
      filledBytes = 0
    }
  }

  if (filledBytes > 0) yield outputChunk.subarray(0, filledBytes)
}
