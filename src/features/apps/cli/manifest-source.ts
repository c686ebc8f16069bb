/** Reads and validates a manifest from files, folders, URLs or stdin. */

import { basename, resolve } from 'node:path'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { rewriteForK3s } from '../../../config/manifest/kubernetes-yaml.ts'
import type { ManifestObject } from '../../../config/manifest/read-manifest.ts'
import {
  identifyManifestObject,
  MANIFEST_BYTES_MAX,
  MANIFEST_TOO_LARGE,
  readManifest,
  secretExposureWarnings,
} from '../../../config/manifest/read-manifest.ts'
import { decodeText } from '../../../host/base/files/text-encoding.ts'
import { type AppObject, apiGroupOf } from '../app-report.ts'
import type { DefinedObject } from '../needed-objects.ts'
import { type ManifestSource, optionName, type SourceOptions } from './app-source.ts'
import { expandManifestSource, type ManifestPart } from './folders.ts'
import { renderKustomization } from './kustomize.ts'
import { cachedManifestValues } from './parse-cache.ts'
import { readUserFile, sourceFileName, type UserFile } from './user-file.ts'

export interface LoadedManifest {
  /** The name of the manifest's file or folder. Null if the manifest came from stdin or from several sources. */
  readonly fileName: string | null
  readonly text: string
  readonly objects: readonly AppObject[]
  /** Whether any of the manifest's files was encrypted. */
  readonly isDecrypted: boolean
}

/** Joins the sources into one manifest. The text of a single file stays unchanged, and so does its checksum. */
export async function loadManifest(
  sources: readonly ManifestSource[],
  options: SourceOptions,
  context: Context,
): Promise<LoadedManifest> {
  const parts = (
    await Promise.all(sources.map((source) => expandManifestSource(source, options, context)))
  ).flat()
  const checksumOption = optionName('checksum', options)
  if (options.checksum !== undefined && parts.length > 1) {
    throw new UsageError(
      `${checksumOption} applies to a single file`,
      `omit ${checksumOption}, or pass one file`,
    )
  }

  let joinedText = ''
  let isDecrypted = false
  const objectsByPart: (readonly ManifestObject[])[] = []
  for (const part of parts) {
    const { label, bytes, secrets } = await readPart(part, options, context)
    const { text } = decodeText(bytes)
    // Like kubectl, skip a folder's files that contain only comments.
    if ('isInFolder' in part && !/^[ \t]*(?!---)[^#\s]/m.test(text ?? 'binary')) continue

    const isReadable = text !== null && bytes.length <= MANIFEST_BYTES_MAX
    const parsed = readManifest(isReadable ? Buffer.from(rewriteForK3s(text)) : bytes, label)
    if (parsed.kind === 'error') throw new UsageError(parsed.message, parsed.hint)
    for (const { message, hint } of [
      ...parsed.warnings,
      ...secretExposureWarnings(parsed.text, secrets, label),
    ]) {
      context.printNote(`warning: ${message} (${hint})`)
    }

    joinedText += `${separatorAfter(joinedText)}${parsed.text}`
    if (Buffer.byteLength(joinedText) > MANIFEST_BYTES_MAX) {
      throw new UsageError(`the app ${MANIFEST_TOO_LARGE.message}`, 'split its files into several apps')
    }
    objectsByPart.push(parsed.objects)
    isDecrypted ||= secrets.length > 0
  }

  const objects = objectsByPart.flat()
  if (objects.length === 0) {
    throw new UsageError(
      'the manifest contains no Kubernetes objects',
      'to delete an app, use `muster app remove NAME`',
    )
  }

  const [firstSource, ...otherSources] = sources
  const namingSource = parts.find(({ form }) => form === 'kustomization') ?? firstSource
  const fileName = namingSource === undefined || otherSources.length > 0 ? null : nameOf(namingSource)
  return { fileName, text: joinedText, objects: objects.map(toAppObject), isDecrypted }
}

/** Returns the text that must follow `yaml` before another YAML document can begin. */
function separatorAfter(yaml: string): string {
  if (yaml === '') return ''
  return yaml.endsWith('\n') ? '---\n' : '\n---\n'
}

const readPart = (part: ManifestPart, options: SourceOptions, context: Context): Promise<UserFile> =>
  part.form === 'kustomization'
    ? renderKustomization(part.path, options, context)
    : readUserFile(part, options, context)

const nameOf = (source: ManifestSource | ManifestPart): string | null =>
  source.form === 'folder' || source.form === 'kustomization'
    ? basename(resolve(source.path))
    : sourceFileName(source)

export const toAppObject = ({
  apiVersion,
  ...identity
}: Omit<AppObject, 'group'> & { readonly apiVersion: string }): AppObject => ({
  group: apiGroupOf(apiVersion),
  ...identity,
})

export const parseDefinitions = (text: string): DefinedObject[] =>
  cachedManifestValues(text).flatMap((value) => {
    const object = identifyManifestObject(value)
    return object === null ? [] : { ...toAppObject(object), value }
  })
