/** Reads a user's file for an app from a path, a URL or stdin, verifies its checksum, and decrypts it. */
import { createReadStream } from 'node:fs'
import { basename } from 'node:path'
import { readDownloadOptions } from '../../../cli/config/release-downloads.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import type { ConfigIssue } from '../../../config/config-error.ts'
import { decryptedValues } from '../../../config/manifest/ciphertext.ts'
import { MANIFEST_BYTES_MAX } from '../../../config/manifest/read-manifest.ts'
import { fileNameFromUrl, readChecksum } from '../../../config/reading/checksums.ts'
import { type DecryptOptions, decrypt } from '../../../config/reading/sops.ts'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { decodeText } from '../../../host/base/files/text-encoding.ts'
import { isCausedByProxy, PROXY_HINT } from '../../../host/base/outbound/proxies.ts'
import { fetchBytes } from '../../../host/downloads/fetch-text.ts'
import { type FileSource, optionName, type SourceOptions } from './app-source.ts'

interface StoredFile {
  /** Names the file in messages. */
  readonly label: string
  readonly bytes: Buffer
}

export interface UserFile extends StoredFile {
  /** The values that were decrypted. Messages must not show them. */
  readonly secrets: readonly string[]
}

const DOWNLOAD_TIMEOUT_MS = 5 * 60_000

/** Reads a file, and decrypts it if SOPS has encrypted it. A file that another tool has encrypted is refused. */
export async function readUserFile(
  source: FileSource,
  options: SourceOptions,
  context: Context,
): Promise<UserFile> {
  const { label, bytes } = await readAsStored(source, options, context)
  return decryptedFile(label, bytes, { env: context.io.env })
}

export function decryptedFile(label: string, stored: Buffer, options: DecryptOptions): UserFile {
  const bytes = decrypt(stored, options)
  if ('hint' in bytes) throw new UsageError(`${label} ${bytes.message}`, bytes.hint)
  if (bytes === stored) return { label, bytes, secrets: [] }
  const secrets = decryptedValues(decodeText(stored).text ?? '', decodeText(bytes).text ?? '')
  return { label, bytes, secrets }
}

/** Reads a file without decrypting it. A checksum applies to these bytes. */
export async function readAsStored(
  source: FileSource,
  options: SourceOptions,
  context: Context,
): Promise<StoredFile> {
  const label = formatLabel(source, options)
  const bytes =
    source.form === 'url'
      ? await download(source.url, context)
      : await readLocal(source, label, options, context)
  verifyChecksum({ label, bytes }, sourceFileName(source) ?? '-', options)
  return { label, bytes }
}

/** `fileName` selects the line if the checksum option names a list of checksums. */
export function verifyChecksum({ label, bytes }: StoredFile, fileName: string, options: SourceOptions): void {
  const expectedSha256 = expectedChecksum(fileName, options)
  if (expectedSha256 !== null && expectedSha256 !== sha256Hex(bytes)) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `${label} has the checksum ${sha256Hex(bytes)}, not ${expectedSha256}`,
      'check that the checksum is for this version of the manifest',
    )
  }
}

export function sourceFileName(source: FileSource): string | null {
  if (source.form === 'stdin') return null
  return source.form === 'url' ? fileNameFromUrl(source.url) : basename(source.path)
}

/** Omits a URL's credentials and query, which may contain secrets. Throws if the URL cannot be downloaded safely. */
function formatLabel(source: FileSource, options: SourceOptions): string {
  if (source.form === 'stdin') return 'the standard input'
  if (source.form === 'file') return source.path

  const url = URL.parse(source.url)
  if (url === null || !['http:', 'https:'].includes(url.protocol)) {
    throw new UsageError(
      'the manifest source is not a valid https:// or http:// URL',
      'specify a valid URL or a file path',
    )
  }
  if (url.protocol === 'http:' && options.checksum === undefined) {
    throw new UsageError(
      'an http:// URL requires a checksum, because the download can be modified in transit',
      `add ${optionName('checksum', options)} with the SHA-256 of the file, or use https://`,
    )
  }
  return `${url.origin}${url.pathname}`
}

function expectedChecksum(fileName: string, options: SourceOptions): string | null {
  if (options.checksum === undefined) return null

  const issues: ConfigIssue[] = []
  const key = optionName('checksum', options)
  const location = { file: `${options.directory ?? '.'}/checksum`, line: null, key }
  const sha256 = readChecksum(options.checksum, fileName, location, issues)
  if (sha256 !== null) return sha256
  throw new UsageError(
    `${key}: ${issues[0]?.message}`,
    'pass the 64 hexadecimal digits that `sha256sum FILE` prints',
  )
}

/** Reading stops just past the size limit, so that the parser can reject an oversized manifest. */
async function readLocal(
  source: Exclude<FileSource, { form: 'url' }>,
  label: string,
  { directory }: SourceOptions,
  { io }: Context,
): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  let length = 0
  try {
    for await (const chunk of source.form === 'stdin' ? io.stdin : createReadStream(source.path)) {
      const bytes = Buffer.from(chunk)
      chunks.push(bytes)
      length += bytes.length
      if (length > MANIFEST_BYTES_MAX) break
    }
  } catch (error) {
    const reason = errorCode(error) === 'ENOENT' ? 'does not exist' : `cannot be read: ${errorText(error)}`
    throw new UsageError(
      `${label} ${reason}`,
      directory === undefined
        ? 'specify a file, a folder, an https:// URL, or - for the standard input; for a Helm chart in a repository, add --version'
        : `write the path relative to the folder ${directory}`,
    )
  }
  return Buffer.concat(chunks)
}

async function download(url: string, context: Context): Promise<Buffer> {
  try {
    return await fetchBytes(
      url,
      readDownloadOptions(context),
      context.io.timeout(DOWNLOAD_TIMEOUT_MS),
      MANIFEST_BYTES_MAX,
    )
  } catch (error) {
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `cannot download ${errorText(error)}`,
      isCausedByProxy(error)
        ? PROXY_HINT
        : 'check the URL, or download the file yourself and pass its path; the size limit is 8 MiB',
    )
  }
}
