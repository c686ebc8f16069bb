/** Reads, decodes and validates a manifest from a file, a URL or stdin. */
import { createReadStream } from 'node:fs'
import { basename } from 'node:path'
import { proxyAndCa } from '../../../cli/config/release-downloads.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import type { ConfigIssue } from '../../../config/config-error.ts'
import { MANIFEST_BYTES_MAX, readManifest } from '../../../config/manifest/read-manifest.ts'
import { fileNameOf, readChecksum } from '../../../config/reading/checksums.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { fetchBytes } from '../../../host/downloads/fetch-text.ts'
import { type AppObject, groupOf } from '../app-report.ts'

export interface GivenManifest {
  /** The file name, or null if the manifest comes from stdin. */
  readonly fileName: string | null
  readonly text: string
  /** The checksum of the decoded text, which can differ from the checksum of the file. */
  readonly sha256: string
  readonly objects: readonly AppObject[]
}

const DOWNLOAD_MS = 5 * 60_000

export async function manifestFrom(
  source: string,
  checksum: string | undefined,
  context: Context,
): Promise<GivenManifest> {
  const url = /^[a-z][a-z0-9+.-]*:\/\//i.test(source) ? urlOf(source, checksum) : null
  const fileName = source === '-' ? null : url === null ? basename(source) : fileNameOf(source)
  // Messages omit the URL's credentials and query, which may contain secrets.
  const label =
    url === null ? (source === '-' ? 'the standard input' : source) : `${url.origin}${url.pathname}`
  const wanted = checksum === undefined ? null : checksumOf(checksum, fileName ?? '-')
  const bytes = url === null ? await read(source, label, context) : await download(source, context)
  if (wanted !== null && wanted !== sha256Hex(bytes))
    throw new CliError(
      'MUSTER_E_REFUSED',
      `${label} has the checksum ${sha256Hex(bytes)}, not ${wanted}`,
      'check that the checksum is for this version of the manifest',
    )
  const reading = readManifest(bytes, label)
  if (reading.kind === 'error') throw new UsageError(reading.message, reading.hint)
  if (reading.objects.length === 0)
    throw new UsageError(
      `${label} contains no Kubernetes objects`,
      'to delete an app, use `muster app remove NAME`',
    )
  for (const { message, hint } of reading.warnings) context.printNote(`warning: ${message} (${hint})`)
  return {
    fileName,
    text: reading.text,
    sha256: sha256Hex(reading.text),
    objects: reading.objects.map(appObjectOf),
  }
}

export const appObjectOf = ({
  apiVersion,
  ...rest
}: Omit<AppObject, 'group'> & { readonly apiVersion: string }): AppObject => ({
  group: groupOf(apiVersion),
  ...rest,
})

function urlOf(source: string, checksum: string | undefined): URL {
  const url = URL.parse(source)
  if (url === null || !['http:', 'https:'].includes(url.protocol))
    throw new UsageError(
      'the manifest source is not a valid https:// or http:// URL',
      'specify a valid URL or a file path',
    )
  if (url.protocol === 'http:' && checksum === undefined)
    throw new UsageError(
      'an http:// URL requires a checksum, because the download can be modified in transit',
      'add --checksum with the SHA-256 of the file, or use https://',
    )
  return url
}

function checksumOf(value: string, fileName: string): string {
  const issues: ConfigIssue[] = []
  const sha256 = readChecksum(
    value,
    fileName,
    { file: './--checksum', line: null, key: '--checksum' },
    issues,
  )
  if (sha256 !== null) return sha256
  throw new UsageError(
    `--checksum: ${issues[0]?.message}`,
    'pass the 64 hexadecimal digits that `sha256sum FILE` prints',
  )
}

/**
 * Reads a file or pipe. Reading stops just past the size limit, so that the parser can reject an oversized manifest.
 */
async function read(source: string, label: string, { io }: Context): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  let length = 0
  try {
    for await (const chunk of source === '-' ? io.stdin : createReadStream(source)) {
      const bytes = Buffer.from(chunk)
      chunks.push(bytes)
      length += bytes.length
      if (length > MANIFEST_BYTES_MAX) break
    }
  } catch (error) {
    const code: unknown = Reflect.get(Object(error), 'code')
    if (code === 'EISDIR')
      throw new UsageError(
        `${label} is a directory`,
        'an app must be a single file: concatenate the manifests, separated by --- lines',
      )
    const why = code === 'ENOENT' ? 'does not exist' : `cannot be read: ${errorText(error)}`
    throw new UsageError(`${label} ${why}`, 'specify a file, an https:// URL, or - for the standard input')
  }
  return Buffer.concat(chunks)
}

async function download(url: string, context: Context): Promise<Buffer> {
  try {
    return await fetchBytes(url, proxyAndCa(context), context.io.timeout(DOWNLOAD_MS), MANIFEST_BYTES_MAX)
  } catch (error) {
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `cannot download ${errorText(error)}`,
      'check the URL, or download the file yourself and pass its path; the size limit is 8 MiB',
    )
  }
}
