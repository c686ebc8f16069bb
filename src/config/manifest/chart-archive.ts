/** Checks the files in a chart's archive, which read-only keys can read. This is synchronous, like the configuration. */
import { gunzipSync } from 'node:zlib'
import { detectNonSopsEncryption, hasSopsPart } from '../../host/base/files/encrypted-file.ts'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { encryptedWith } from '../reading/sops.ts'
import type { ManifestIssue } from './kubernetes-yaml.ts'

/** Helm's own limit for an unpacked chart. */
export const UNPACKED_BYTES_MAX = 100 * 1024 ** 2
/** Matches the paths of the files that Helm reads by itself. */
export const HELM_FILE =
  /^(charts\/[^/]+\/)*((templates|crds)\/.*|charts\/[^/]+\.tgz|(Chart|requirements)\.(yaml|lock)|values\.(yaml|schema\.json))$/
/** Matches the path of a file that is named like values. Helm's own folders do not count. */
const EXTRA_VALUES_FILE =
  /^(?!templates\/|crds\/|charts\/|ci\/|values\.yaml$)[\w./-]*(?:values|secret)[\w./-]*\.ya?ml$/i
const TAR_BLOCK_BYTES = 512

/** Returns the archive's files with their paths below the chart's folder, or nothing if it is not an archive. */
export function listArchiveFiles(archive: Uint8Array): { path: string; body: Buffer }[] {
  const files: { path: string; body: Buffer }[] = []
  try {
    const tar = gunzipSync(archive, { maxOutputLength: UNPACKED_BYTES_MAX })
    for (let start = 0; start + TAR_BLOCK_BYTES <= tar.length;) {
      const headerField = (offset: number, length: number): string =>
        tar.toString('utf8', start + offset, start + offset + length).split('\0')[0] ?? ''

      // The numbers are the offsets and lengths of the fields in a ustar header.
      const size = Math.max(0, Number.parseInt(headerField(124, 12), 8) || 0)
      const prefix = headerField(345, 155)
      const name = headerField(0, 100)
      const path = (prefix === '' ? name : `${prefix}/${name}`).replace(/^[^/]+\//, '')
      files.push({ path, body: tar.subarray(start + TAR_BLOCK_BYTES, start + TAR_BLOCK_BYTES + size) })
      start += TAR_BLOCK_BYTES + Math.ceil(size / TAR_BLOCK_BYTES) * TAR_BLOCK_BYTES
    }
  } catch {
    // The caller reports a damaged archive.
  }
  return files
}

export const extraValuesFiles = (archive: Uint8Array): string[] =>
  listArchiveFiles(archive).flatMap(({ path }) => (EXTRA_VALUES_FILE.test(path) ? path : []))

export const exposedFilesWarnings = (paths: readonly string[]): ManifestIssue[] =>
  paths.length === 0
    ? []
    : [
        {
          message: `read-only keys can read the chart’s files, including ${paths.join(', ')}`,
          hint: 'keep secret values outside the chart, or list their files in .helmignore',
        },
      ]

/** Refuses an encrypted file that is, or belongs to, a chart's archive. */
export function encryptedChartError(file: string, bytes: Uint8Array): ManifestIssue | null {
  const tool = detectNonSopsEncryption(bytes)
  if (tool !== null) return { message: `${file} ${encryptedWith(tool).message}`, hint: tool.hint }

  if (!hasSopsPart(decodeText(bytes).text ?? '')) return null
  return {
    message: `${file} is encrypted with SOPS, and muster does not decrypt a chart’s own files, because read-only keys can read them`,
    hint: 'move the secrets to an encrypted values file outside the chart',
  }
}

/** Finds an encrypted file that Helm would use as it is: one of Helm's own files, or a file that one of those names. */
export function encryptedArchiveError(archive: Uint8Array): ManifestIssue | null {
  const files = listArchiveFiles(archive)
  const helmFilesText = files
    .flatMap(({ path, body }) => (HELM_FILE.test(path) ? body.toString() : []))
    .join('\n')
  const usedFiles = files.filter(({ path }) => HELM_FILE.test(path) || helmFilesText.includes(`"${path}"`))

  const errors = [
    encryptedChartError('the chart’s archive', archive),
    ...usedFiles.map(({ path, body }) => encryptedChartError(`${path} in the chart`, body)),
  ]
  return errors.find((error) => error !== null) ?? null
}
