/**
 * Streams an OS image from a local file. For a disk image, only the active slot is read. The token and the rest of the
 * cloud-config are on another partition, and are not read.
 */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import { pipeline } from 'node:stream'
import { createGunzip } from 'node:zlib'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { HintedError } from '../../core/base/hinted-error.ts'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { runProgram, streamProgram } from '../../host/base/run-program.ts'
import { tooLarge } from '../../host/downloads/errors.ts'
import { findInode, hasName } from '../../host/os/images/debugfs.ts'
import { FORM_BYTES, imageFormAt, imageFormOf } from '../../host/os/images/image-form.ts'
import { decompressZstdFrames } from '../../host/os/images/zstd.ts'
import type { UploadRequest } from '../../host/os/sources/upload-requests.ts'
import { type DiskImage, readDiskImage } from '../pxe/disk-image.ts'
import { DiskError } from './errors.ts'
import { restoreUuid } from './reproducible.ts'

export interface ImageFile {
  readonly name: string
  readonly form: UploadRequest['form']
  readonly isInDisk: boolean
  /** Streams the image. Each call starts from the beginning. */
  read(): AsyncIterable<Uint8Array>
}

/**
 * The name of a marker file on a disk image's OEM partition. It exists if the OS supports
 * `muster upgrade --with-config`.
 */
export const CARRIES_MARK = '.carries-config'

export const carriesConfig = ({ path, begins }: DiskImage): Promise<boolean> =>
  hasName(`${path}?offset=${begins.get('oem')}`, CARRIES_MARK)

const READ_BYTES = 1024 ** 2
const SYSTEM_IN_STATE = '/cOS/active.img'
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
    const outer = await imageFormAt(path)
    const read = outer === 'disk' ? await systemInDisk(path) : await unpackedReader(path)
    return {
      name,
      form: await formOf(name, read()),
      isInDisk: outer === 'disk',
      read: () => withReadErrors(name, read()),
    }
  } catch (error) {
    throw unreadable(name, error)
  }
}

/** Returns a reader for a file, which decompresses gzip or Zstandard if necessary. */
export async function unpackedReader(path: string): Promise<ImageFile['read']> {
  const outer = await imageFormAt(path)
  const plain = () => createReadStream(path, { highWaterMark: READ_BYTES })
  if (outer === 'gzip') {
    return () => pipeline(plain(), createGunzip({ chunkSize: READ_BYTES }), () => undefined)
  }
  return outer === 'zstd' ? () => decompressZstdFrames(plain()) : plain
}

async function formOf(name: string, bytes: AsyncIterable<Uint8Array>): Promise<ImageFile['form']> {
  for await (const head of piecesOf(bytes, FORM_BYTES)) {
    const form = imageFormOf(head)
    if (form === 'file-system' || form === 'container' || form === 'other') return form
    if (form === 'text') {
      throw fileError(`${name} is a text file, not an operating system`, SUPPORTED_FORMATS_HINT)
    }
    throw fileError(`${name} is a compressed disk image, or is compressed twice`, 'unpack it first')
  }
  throw fileError(`${name} is empty`, SUPPORTED_FORMATS_HINT)
}

async function systemInDisk(path: string): Promise<ImageFile['read']> {
  // Add the sbin directories, because usually only root has them in PATH.
  process.env.PATH = `${process.env.PATH}:/usr/sbin:/sbin`
  for (const program of ['sfdisk', 'debugfs']) {
    if ((await runProgram(program, ['-V'])).errno === 'ENOENT') {
      throw new DiskError(
        'MUSTER_E_DISK_TOOLS',
        `${program} is required to read a disk image, but is not installed`,
        'on Debian and Ubuntu: `apt install fdisk e2fsprogs`',
      )
    }
  }
  const state = `${path}?offset=${(await readDiskImage(path)).begins.get('state')}`
  const system = await findInode(state, SYSTEM_IN_STATE)
  if (system?.type !== 'regular') {
    throw fileError(`the disk image ${path} contains no operating system`, SUPPORTED_FORMATS_HINT)
  }
  return async function* () {
    const debugfs = streamProgram('debugfs', ['-R', `cat ${SYSTEM_IN_STATE}`, state])
    let bytes = 0
    try {
      for await (const chunk of piecesOf(debugfs.output, READ_BYTES)) {
        if (bytes === 0) restoreUuid(chunk)
        bytes += chunk.length
        yield chunk
      }
    } finally {
      debugfs.stop()
    }
    // Check that the whole OS image was read, because debugfs exits with 0 even if its output is incomplete.
    if (bytes !== system.size) {
      throw new Error(`the OS image on the disk is truncated after ${bytes} of ${system.size} bytes`)
    }
  }
}

async function* withReadErrors(name: string, bytes: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  try {
    yield* bytes
  } catch (error) {
    throw unreadable(name, error)
  }
}

function unreadable(name: string, error: unknown): Error {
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

export async function measure({ name, read }: ImageFile): Promise<Pick<UploadRequest, 'sha256' | 'size'>> {
  const sum = createHash('sha256')
  let size = 0
  for await (const chunk of read()) {
    sum.update(chunk)
    size += chunk.length
    if (size > ARTEFACT_BYTES_MAX) throw tooLarge(name, size)
  }
  return { sha256: sum.digest('hex'), size }
}

/** Splits a stream into chunks of `size` bytes. The last may be shorter. @param from how many bytes to skip */
export async function* piecesOf(
  bytes: AsyncIterable<Uint8Array>,
  size: number,
  from = 0,
): AsyncGenerator<Buffer> {
  let piece = Buffer.allocUnsafe(size)
  let filled = 0
  let skipped = 0
  for await (const chunk of bytes) {
    let at = Math.min(chunk.length, from - skipped)
    skipped += at
    while (at < chunk.length) {
      const taken = Math.min(chunk.length - at, size - filled)
      piece.set(chunk.subarray(at, at + taken), filled)
      at += taken
      filled += taken
      if (filled < size) continue
      yield piece
      piece = Buffer.allocUnsafe(size)
      filled = 0
    }
  }
  if (filled > 0) yield piece.subarray(0, filled)
}
