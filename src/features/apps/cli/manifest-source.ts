/** Reads, decodes and validates a manifest from files, folders, URLs or stdin. */

import { createReadStream } from 'node:fs'
import { basename, resolve } from 'node:path'
import { proxyAndCa } from '../../../cli/config/release-downloads.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import type { ConfigIssue } from '../../../config/config-error.ts'
import type { ManifestObject } from '../../../config/manifest/read-manifest.ts'
import { MANIFEST_BYTES_MAX, readManifest, TOO_LARGE } from '../../../config/manifest/read-manifest.ts'
import { fileNameOf, readChecksum } from '../../../config/reading/checksums.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { decodeText } from '../../../host/base/files/text-encoding.ts'
import { isCausedByProxy, PROXY_HINT } from '../../../host/base/outbound/proxies.ts'
import { fetchBytes } from '../../../host/downloads/fetch-text.ts'
import { type AppObject, groupOf } from '../app-report.ts'
import type { ManifestSource } from './folders.ts'
import { expand, renderKustomization } from './folders.ts'

export interface GivenManifest {
  /** The name of the manifest's file or folder. Null if the manifest came from stdin or from several sources. */
  readonly fileName: string | null
  readonly text: string
  readonly objects: readonly AppObject[]
}

const URL_SCHEME = /^[a-z][a-z0-9+.-]*:\/\//i
const DOWNLOAD_MS = 5 * 60_000

export interface SourceOptions {
  readonly checksum?: string
  readonly recursive?: true
}

/** Joins the sources into one manifest. The text of a single file stays unchanged, and so does its checksum. */
export async function manifestFrom(
  paths: readonly string[],
  { checksum, recursive }: SourceOptions,
  context: Context,
): Promise<GivenManifest> {
  const sources = (await Promise.all(paths.map((path) => expand(path, recursive === true, context)))).flat()
  if (checksum !== undefined && sources.length > 1)
    throw new UsageError('--checksum applies to a single file', 'omit --checksum, or pass one file')
  let joined = ''
  const found: (readonly ManifestObject[])[] = []
  for (const source of sources) {
    const { bytes, label } = await load(source, checksum, context)
    // Like kubectl, skip a folder's files that contain only comments.
    if (!paths.includes(source.path) && !/^[ \t]*(?!---)[^#\s]/m.test(decodeText(bytes).text ?? 'binary'))
      continue
    const reading = readManifest(bytes, label)
    if (reading.kind === 'error') throw new UsageError(reading.message, reading.hint)
    for (const { message, hint } of reading.warnings) context.printNote(`warning: ${message} (${hint})`)
    joined += `${joined === '' ? '' : joined.endsWith('\n') ? '---\n' : '\n---\n'}${reading.text}`
    if (Buffer.byteLength(joined) > MANIFEST_BYTES_MAX)
      throw new UsageError(`the app ${TOO_LARGE.message}`, 'split its files into several apps')
    found.push(reading.objects)
  }
  const objects = found.flat()
  if (objects.length === 0)
    throw new UsageError(
      'the manifest contains no Kubernetes objects',
      'to delete an app, use `muster app remove NAME`',
    )
  const fileName =
    paths.length === 1 ? nameOf(sources.find((each) => each.isKustomization)?.path ?? paths[0] ?? '-') : null
  return { fileName, text: joined, objects: objects.map(appObjectOf) }
}

function nameOf(path: string): string | null {
  if (URL_SCHEME.test(path)) return fileNameOf(path)
  return path === '-' ? null : basename(resolve(path))
}

/** Reads a manifest from a file, URL, kustomization or stdin, and verifies its checksum if one is given. */
async function load(
  { path: source, isKustomization }: ManifestSource,
  checksum: string | undefined,
  context: Context,
): Promise<{ bytes: Buffer; label: string }> {
  const url = URL_SCHEME.test(source) ? urlOf(source, checksum) : null
  // Messages omit the URL's credentials and query, which may contain secrets.
  const label =
    url === null ? (source === '-' ? 'the standard input' : source) : `${url.origin}${url.pathname}`
  const wanted = checksum === undefined ? null : checksumOf(checksum, nameOf(source) ?? '-')
  const bytes = isKustomization
    ? await renderKustomization(source, context)
    : url === null
      ? await read(source, label, context)
      : await download(source, context)
  if (wanted !== null && wanted !== sha256Hex(bytes))
    throw new CliError(
      'MUSTER_E_REFUSED',
      `${label} has the checksum ${sha256Hex(bytes)}, not ${wanted}`,
      'check that the checksum is for this version of the manifest',
    )
  return { bytes, label }
}

export const bytesFrom = async (
  path: string,
  checksum: string | undefined,
  context: Context,
): Promise<Buffer> => (await load({ path }, checksum, context)).bytes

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
    const why = code === 'ENOENT' ? 'does not exist' : `cannot be read: ${errorText(error)}`
    throw new UsageError(
      `${label} ${why}`,
      'specify a file, a folder, an https:// URL, or - for the standard input; for a Helm chart in a repository, add --version',
    )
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
      isCausedByProxy(error)
        ? PROXY_HINT
        : 'check the URL, or download the file yourself and pass its path; the size limit is 8 MiB',
    )
  }
}
