/**
 * The manifests where k3s and k0s look for them:
 *
 *     <data>/server/manifests/muster-app-shop.yaml       k3s (pkg/deploy/controller.go)
 *     <data>/manifests/muster-app-shop/manifest.yaml     k0s (pkg/applier)
 *
 * k3s leaves the objects of a missing file alone. A running k0s deletes those of a directory that vanishes or is
 * empty, but changes nothing while a file cannot be read. So to withdraw a manifest is to remove the file for k3s,
 * and to put a sentence in its place for k0s.
 */
import { existsSync } from 'node:fs'
import { readdir, readFile, rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import { makeDirectoryDurably, writeDurably } from '../../base/files/durable-file.ts'
import { DEFAULT_DATA_DIRECTORY } from '../kubernetes/paths.ts'
import { replaceFile } from '../kubernetes/program/program.ts'

/** Marks muster's own. k3s' and people's files have other names. */
const PREFIX = 'muster-app-'
const STACK_FILE = 'manifest.yaml'
/** As YAML this is a text, not an object. A comment would be an empty manifest. */
const WITHDRAWN = 'muster holds this manifest back until it knows that it is the newest'

export interface ManifestDirectory {
  readonly kind: KubernetesKind
  readonly path: string
}

export const manifestDirectory = (kind: KubernetesKind, data: string | null): ManifestDirectory => ({
  kind,
  path: join(data ?? DEFAULT_DATA_DIRECTORY[kind], kind === 'k3s' ? 'server/manifests' : 'manifests'),
})

/** What k3s calls the Addon, and k0s the stack, that owns a manifest's objects. */
export const ownerOf = (name: string): string => `${PREFIX}${name}`

const entryOf = ({ kind, path }: ManifestDirectory, name: string): string =>
  join(path, `${ownerOf(name)}${kind === 'k3s' ? '.yaml' : ''}`)

export const manifestPath = (directory: ManifestDirectory, name: string): string =>
  directory.kind === 'k3s' ? entryOf(directory, name) : join(entryOf(directory, name), STACK_FILE)

/** Withdrawn ones of k0s, too. */
export async function manifestNames({ kind, path }: ManifestDirectory): Promise<string[]> {
  const entries = await readdir(path).catch((error: unknown): string[] => {
    if (errorCode(error) === 'ENOENT') return []
    throw error
  })
  const names = entries.filter((entry) => entry.startsWith(PREFIX)).map((entry) => entry.slice(PREFIX.length))
  return kind === 'k0s' ? names : names.flatMap((name) => (name.endsWith('.yaml') ? name.slice(0, -5) : []))
}

export async function placeManifest(
  directory: ManifestDirectory,
  name: string,
  source: string,
): Promise<void> {
  const entry = entryOf(directory, name)
  await makeDirectoryDurably(directory.path)
  if (directory.kind === 'k3s' || existsSync(entry))
    return await replaceFile(source, manifestPath(directory, name), 0o600)
  // The stack appears with its file, because k0s would take an empty one for an order to delete.
  const beside = join(dirname(directory.path), `${PREFIX}stack.new`)
  await replaceFile(source, join(beside, STACK_FILE), 0o600)
  await rename(beside, entry)
}

/** Afterwards the program neither applies the manifest nor deletes its objects. */
export async function withdrawManifest(directory: ManifestDirectory, name: string): Promise<void> {
  const path = manifestPath(directory, name)
  if (directory.kind === 'k3s') return await rm(path, { force: true })
  const text = `${WITHDRAWN}\n`
  const size = await stat(path).then(
    (found) => found.size,
    () => null,
  )
  if (size !== text.length || (await readFile(path, 'utf8')) !== text) await writeDurably(path, text)
}

/** The same for all manifests, in the shell's words. `$1` is the directory. */
export const WITHDRAW_SCRIPT: Readonly<Record<KubernetesKind, string>> = {
  k3s: `rm -f "$1"/${PREFIX}*.yaml`,
  k0s: `for stack in "$1"/${PREFIX}*/; do
  echo '${WITHDRAWN}' >"$stack/withdrawn" && mv -f "$stack/withdrawn" "$stack/${STACK_FILE}"
done`,
}

/** A k0s that runs and leads deletes the manifest's objects. */
export const removeManifest = (directory: ManifestDirectory, name: string): Promise<void> =>
  rm(entryOf(directory, name), { recursive: true, force: true })

/** Only while the program does not run. A power cut leaves manifests behind, and k0s' backups contain them. */
export async function clearManifests(directory: ManifestDirectory): Promise<void> {
  for (const name of await manifestNames(directory)) await removeManifest(directory, name)
}
