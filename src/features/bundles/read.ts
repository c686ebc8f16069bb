/** Reads a bundle as a stream, and verifies each file. */
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { tarEntries } from '../../host/base/files/tar.ts'
import { ContentError, checksumMismatch } from '../../host/downloads/errors.ts'
import {
  BUNDLE_MANIFEST_FILE,
  type BundledFile,
  type BundleManifest,
  listBundledFiles,
  manifestSchema,
} from './manifest.ts'

export interface BundleReader {
  /** Called with the offline bundle's table of contents, before any of the bundle's files is read. */
  begin(manifest: BundleManifest): void | Promise<void>
  /**
   * Stores one file of an offline bundle, and returns the SHA-256 of the stored file. An existing copy may be reused.
   * @param chunks the file's content; each chunk is valid only until the next chunk is read
   */
  storeFile(file: BundledFile, chunks: AsyncIterable<Uint8Array>): Promise<string>
}

const MANIFEST_BYTES_MAX = 1024 * 1024

export async function readBundle(path: string, reader: BundleReader): Promise<BundleManifest> {
  const { size, isFile } = await statBundle(path)
  if (!isFile) throw notABundleError(path, 'it is not a file')

  let manifest: BundleManifest | null = null
  const verifiedPaths = new Set<string>()
  for await (const { name, size: length, chunks } of readEntries(path)) {
    if (manifest === null) {
      if (name !== BUNDLE_MANIFEST_FILE) {
        throw notABundleError(path, `it does not start with ${BUNDLE_MANIFEST_FILE}`)
      }
      manifest = await readManifest(path, chunks)
      const bytes = listBundledFiles(manifest).reduce((sum, file) => sum + file.size, 0)
      // Detect a truncated bundle now, instead of after minutes of reading.
      if (size < bytes) throw incompleteError(path, `it has ${size} bytes, but its files alone need ${bytes}`)
      await reader.begin(manifest)
      continue
    }

    const file = listBundledFiles(manifest).find((listed) => listed.path === name)
    if (file === undefined || verifiedPaths.has(name)) continue
    // Reject a size that differs from the bundle's manifest, because free disk space was checked only
    // for the listed size.
    if (length !== file.size) {
      throw damagedError(
        path,
        new Error(`${name} has ${length} bytes, but the bundle’s manifest lists ${file.size}`),
      )
    }

    const actualChecksum = await reader.storeFile(file, chunks)
    if (actualChecksum !== file.sha256) throw checksumMismatch(file, path, actualChecksum)
    verifiedPaths.add(name)
  }

  if (manifest === null) throw notABundleError(path, 'it is empty')
  const missing = listBundledFiles(manifest).find((file) => !verifiedPaths.has(file.path))
  if (missing !== undefined) throw incompleteError(path, `${missing.path} is not in it`)
  return manifest
}

interface Entry {
  readonly name: string
  readonly size: number
  readonly chunks: AsyncIterable<Uint8Array>
}

async function* readEntries(path: string): AsyncGenerator<Entry> {
  const entries = tarEntries(createReadStream(path, { highWaterMark: 1024 * 1024 }))
  let hasReadEntry = false
  try {
    for await (const { header, body } of entries) {
      hasReadEntry = true
      yield { name: header.name.replace(/^\.\//, ''), size: header.size, chunks: readChunks(path, body) }
    }
  } catch (error) {
    throw hasReadEntry ? damagedError(path, error) : unreadableError(path, error)
  }
}

async function* readChunks(path: string, body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  try {
    yield* body
  } catch (error) {
    throw damagedError(path, error)
  }
}

async function readManifest(path: string, chunks: AsyncIterable<Uint8Array>): Promise<BundleManifest> {
  const collected: Uint8Array[] = []
  let length = 0
  for await (const chunk of chunks) {
    length += chunk.length
    if (length > MANIFEST_BYTES_MAX) throw notABundleError(path, `its ${BUNDLE_MANIFEST_FILE} is too long`)
    collected.push(Uint8Array.from(chunk))
  }

  const parsed = manifestSchema.safeParse(jsonOrNull(Buffer.concat(collected).toString('utf8')))
  if (parsed.success) return parsed.data
  const [issue] = parsed.error.issues
  throw notABundleError(
    path,
    `${BUNDLE_MANIFEST_FILE} is not valid: ${issue?.path.join('.')} ${issue?.message}`,
  )
}

async function statBundle(path: string): Promise<{ readonly size: number; readonly isFile: boolean }> {
  try {
    const stats = await stat(path)
    return { size: stats.size, isFile: stats.isFile() }
  } catch (error) {
    throw unreadableError(path, error)
  }
}

const COPY_AGAIN_HINT = 'copy the bundle again, then check the copy with `muster bundle check FILE`'

const incompleteError = (path: string, reason: string): ContentError =>
  new ContentError('MUSTER_E_CONTENT_FILE', `${path} is incomplete: ${reason}`, COPY_AGAIN_HINT)

const damagedError = (path: string, error: unknown): Error => {
  if (error instanceof ContentError) return error
  return new ContentError(
    'MUSTER_E_CONTENT_FILE',
    `${path} is damaged: ${errorText(error)}`,
    COPY_AGAIN_HINT,
    {
      cause: error,
    },
  )
}

const notABundleError = (path: string, reason: string): ContentError =>
  new ContentError(
    'MUSTER_E_CONTENT_FILE',
    `${path} is not a muster bundle: ${reason}`,
    'create a bundle with `muster bundle make`, on a computer with internet access',
  )

function unreadableError(path: string, error: unknown): ContentError {
  if (errorCode(error) === null) return notABundleError(path, errorText(error))
  return new ContentError(
    'MUSTER_E_CONTENT_FILE',
    `${path} cannot be read: ${errorText(error)}`,
    'check the path, the permissions, and whether the USB stick is mounted',
    { cause: error },
  )
}
