/**
 * Writes and withdraws app manifests in the directories that k3s and k0s apply automatically:
 *
 *     <data>/server/manifests/muster-app-shop.yaml       k3s (pkg/deploy/controller.go)
 *     <data>/manifests/muster-app-shop/manifest.yaml     k0s (pkg/applier)
 *
 * k3s leaves the objects of a missing file alone. A running k0s deletes the objects of a directory that vanishes or is
 * empty, but changes nothing while a file cannot be read. A manifest is therefore withdrawn by deleting it for
 * k3s, and by replacing it with an invalid manifest for k0s.
 */
import { hash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { readdir, readFile, rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import { makeDirectoryDurably, writeDurably } from '../../base/files/durable-file.ts'
import { keepCopyOf } from '../../base/files/owner-text.ts'
import { nullIfMissing } from '../../base/files/read.ts'
import { replaceFile } from '../kubernetes/binary/binary.ts'
import { DEFAULT_DATA_DIRECTORY } from '../kubernetes/paths.ts'

/** The file name prefix that distinguishes muster's manifests from those of k3s and the user. */
const MANIFEST_PREFIX = 'muster-app-'
const STACK_FILE = 'manifest.yaml'
/**
 * The placeholder content of a withdrawn k0s manifest. k0s rejects this text, and so leaves the app's objects alone. A
 * YAML comment would not work, because k0s would read it as an empty manifest and delete the objects.
 */
const WITHDRAWN_TEXT = 'muster holds this manifest back until it knows that it is the newest'

export interface ManifestDirectory {
  readonly kind: KubernetesKind
  readonly path: string
}

export const manifestDirectory = (kind: KubernetesKind, dataDirectory: string | null): ManifestDirectory => ({
  kind,
  path: join(
    dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind],
    kind === 'k3s' ? 'server/manifests' : 'manifests',
  ),
})

/** Returns the name of the k3s Addon or k0s stack that owns a manifest's objects. */
export const manifestOwnerName = (name: string): string => `${MANIFEST_PREFIX}${name}`

const entryPath = ({ kind, path }: ManifestDirectory, name: string): string =>
  join(path, `${manifestOwnerName(name)}${kind === 'k3s' ? '.yaml' : ''}`)

export const manifestPath = (directory: ManifestDirectory, name: string): string =>
  directory.kind === 'k3s' ? entryPath(directory, name) : join(entryPath(directory, name), STACK_FILE)

/** Lists muster's manifests in the directory, including k0s manifests that are currently withdrawn. */
export async function manifestNames({ kind, path }: ManifestDirectory): Promise<string[]> {
  const entries = (await nullIfMissing(readdir(path))) ?? []
  const names = entries
    .filter((entry) => entry.startsWith(MANIFEST_PREFIX))
    .map((entry) => entry.slice(MANIFEST_PREFIX.length))
  return kind === 'k0s' ? names : names.flatMap((name) => (name.endsWith('.yaml') ? name.slice(0, -5) : []))
}

export async function installManifest(
  directory: ManifestDirectory,
  name: string,
  source: string,
): Promise<void> {
  const entry = entryPath(directory, name)
  await makeDirectoryDurably(directory.path)
  if (directory.kind === 'k3s' || existsSync(entry)) {
    return await replaceFile(source, manifestPath(directory, name), 0o600)
  }

  // Build the manifest's directory elsewhere and rename it into place. If k0s saw the directory while it was still
  // empty, k0s would delete all of the app's Kubernetes objects.
  const stagingDirectory = join(dirname(directory.path), `${MANIFEST_PREFIX}stack.new`)
  await replaceFile(source, join(stagingDirectory, STACK_FILE), 0o600)
  await rename(stagingDirectory, entry)
}

/** Installs a k3s manifest whose text differs from the stored file. */
export async function installEditedManifest(
  directory: ManifestDirectory,
  name: string,
  text: string,
): Promise<void> {
  await makeDirectoryDurably(directory.path)
  await writeDurably(manifestPath(directory, name), text)
}

/** Keeps a copy of a manifest whose checksum is not the one that muster installed, unless it is only withdrawn. */
export async function keepEditedManifest(
  directory: ManifestDirectory,
  name: string,
  sha256: string,
): Promise<void> {
  if (sha256 === hash('sha256', `${WITHDRAWN_TEXT}\n`)) return
  keepCopyOf(manifestPath(directory, name), join(directory.path, `edited-app-${name}.yaml`))
}

/** Withdraws a manifest, so that k3s or k0s neither applies it nor deletes its objects. */
export async function withdrawManifest(directory: ManifestDirectory, name: string): Promise<void> {
  const path = manifestPath(directory, name)
  if (directory.kind === 'k3s') return await rm(path, { force: true })

  const text = `${WITHDRAWN_TEXT}\n`
  const size = await stat(path).then(
    (stats) => stats.size,
    () => null,
  )
  if (size !== text.length || (await readFile(path, 'utf8')) !== text) await writeDurably(path, text)
}

/** Shell scripts that do {@link withdrawManifest} for all manifests in the directory `$1`. */
export const WITHDRAW_SCRIPT: Readonly<Record<KubernetesKind, string>> = {
  k3s: `rm -f "$1"/${MANIFEST_PREFIX}*.yaml`,
  k0s: `for stack in "$1"/${MANIFEST_PREFIX}*/; do
  echo '${WITHDRAWN_TEXT}' >"$stack/withdrawn" && mv -f "$stack/withdrawn" "$stack/${STACK_FILE}"
done`,
}

/** Deletes a manifest. If the local k0s is running and is the leader, it then deletes the manifest's objects. */
export const removeManifest = (directory: ManifestDirectory, name: string): Promise<void> =>
  rm(entryPath(directory, name), { recursive: true, force: true })

/** Deletes all of muster's manifests, which a power cut or a k0s restore may have left. k3s or k0s must be stopped. */
export async function clearManifests(directory: ManifestDirectory): Promise<void> {
  for (const name of await manifestNames(directory)) await removeManifest(directory, name)
}
