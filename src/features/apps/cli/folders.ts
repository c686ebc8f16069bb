/** Finds the manifests in a folder like `kubectl apply -f`, and recognizes a kustomization. */

import type { Dirent } from 'node:fs'
import { readdir, readFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { readManifest } from '../../../config/manifest/read-manifest.ts'
import { errorText } from '../../../core/base/error-text.ts'
import type { FileSource, ManifestSource, SourceOptions } from './app-source.ts'

export type ManifestPart =
  | FileSource
  | { readonly form: 'file'; readonly path: string; readonly isInFolder: true }
  | { readonly form: 'kustomization'; readonly path: string }

const KUSTOMIZATION_FILE = /^(kustomization\.ya?ml|Kustomization)$/
const MANIFEST_FILE = /\.(ya?ml|json)$/
/** The rules by which sops encrypts the folder's files. */
const SOPS_RULES_FILE = /^\.sops\.ya?ml$/
const RENAMED_BY_ENCRYPTION = /\.(ya?ml|json)\.(enc|encrypted|sops|age|gpg|asc|secret|vault)$/

/** Expands a folder into the manifests that it contains. Other sources are passed on without being validated. */
export async function expandManifestSource(
  source: ManifestSource,
  options: SourceOptions,
  context: Context,
): Promise<ManifestPart[]> {
  if (source.form === 'file' && (await isForKustomize(source.path))) {
    return [{ form: 'kustomization', path: dirname(source.path) }]
  }
  if (source.form !== 'folder') return [source]

  const { path } = source
  const recursive = options.recursive === true
  const topEntries = await readEntries(path, false)
  if (topEntries.some(({ name }) => KUSTOMIZATION_FILE.test(name))) return [{ form: 'kustomization', path }]

  const files = (recursive ? await readEntries(path, true) : topEntries)
    .filter((entry) => !entry.isDirectory() && !SOPS_RULES_FILE.test(entry.name))
    .map(({ parentPath, name }) => join(parentPath, name))
    .sort()
  for (const file of files.filter((candidate) => RENAMED_BY_ENCRYPTION.test(candidate))) {
    if (!files.includes(file.replace(/\.\w+$/, ''))) {
      context.printNote(`warning: ${file} is skipped, because its name does not end in .yaml, .yml or .json`)
    }
  }

  const manifests = files.filter((file) => MANIFEST_FILE.test(file))
  const subfolderHint =
    options.directory === undefined ? 'add --recursive' : 'list their files in a kustomization.yaml'
  if (manifests.length === 0) {
    throw new UsageError(
      `${path} contains no .yaml, .yml or .json files`,
      `specify the folder that has the manifests. To include subfolders, ${subfolderHint}`,
    )
  }
  if (!recursive && topEntries.some((entry) => entry.isDirectory() && !entry.name.startsWith('.'))) {
    context.printNote(`The subfolders of ${path} are skipped. To include them, ${subfolderHint}.`)
  }
  return manifests.map((file) => ({ form: 'file', path: file, isInFolder: true }))
}

/** A kustomization.yaml that is a valid manifest is not for kustomize. A Flux Kustomization often has that name. */
async function isForKustomize(path: string): Promise<boolean> {
  const bytes = KUSTOMIZATION_FILE.test(basename(path)) ? await readFile(path).catch(() => null) : null
  return bytes !== null && readManifest(bytes, path).kind === 'error'
}

const readEntries = (path: string, recursive: boolean): Promise<Dirent[]> =>
  readdir(path, { withFileTypes: true, recursive }).catch((error: unknown) => {
    throw new UsageError(`${path} cannot be read: ${errorText(error)}`, 'check the folder’s permissions')
  })
