/**
 * Decides which manifests and settings a restore takes from a backup. The manifests are unpacked next to the snapshot:
 *
 *     <state>/backups/open/<id>/manifests.json    the manifests that fit the restored data
 *     <state>/backups/open/<id>/<sha256>          their files
 */

import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { gunzip } from 'node:zlib'
import { at, containersOf } from '../../config/manifest/object-checks.ts'
import { manifestObjects } from '../../config.ts'
import { SETTINGS } from '../../core/base/setting-keys.ts'
import { BOOTSTRAP_FLAGS } from '../../core/kubernetes/bootstrap-flags.ts'
import { parseFlags, RESERVED } from '../../core/kubernetes/reserved-flags.ts'
import {
  type KubernetesSettings,
  type Manifest,
  manifestListSchema,
  manifestsOf,
} from '../../core/kubernetes/settings.ts'
import { fullImageName } from '../../core/status/apps/images.ts'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import type { Content } from '../../host/downloads/content.ts'
import { BackupError } from './backup-errors.ts'
import { differingSettings, type Setup } from './core/setup.ts'
import { fixedFlagsOf, type SavedSettings } from './saved-settings.ts'

export interface Takeover {
  /**
   * The manifests to apply after a datastore restore. If the backup contains no manifests, none are applied, because
   * the cluster's current manifests might not match the restored objects and could delete them.
   */
  readonly manifests: readonly Manifest[]
  /** Whether the backup file includes the list of Kubernetes manifests that the cluster had at the time. */
  readonly isKnown: boolean
  /** The cluster's manifests before the restore. */
  readonly present: readonly Manifest[]
  /** Warnings about differences between the backup's settings and the cluster's, shown before the user confirms. */
  readonly remarks: readonly string[]
}

export interface RestoringCluster {
  readonly kind: 'k3s' | 'k0s'
  readonly settings: KubernetesSettings
  /** True if the backup was taken from this same cluster. */
  readonly isSame: boolean
}

/** Compares a backup's settings with the cluster's. Throws a BackupError if an immutable k3s flag differs. */
export function takeoverOf(saved: SavedSettings | null, cluster: RestoringCluster, what: string): Takeover {
  const isFixed = cluster.kind === 'k3s' && !cluster.isSame
  const unknown = isFixed ? checkFixedFlags(saved?.fixed ?? {}, cluster.settings, what) : []
  const packed = saved?.manifests.filter(({ packed }) => packed !== null) ?? []
  const lost = saved?.manifests.filter(({ packed }) => packed === null) ?? []
  return {
    manifests: packed.map(({ name, url, sha256 }) => ({ name, url, sha256 })),
    isKnown: saved !== null,
    present: manifestsOf(cluster.settings),
    remarks: [
      ...lost.map(
        ({ name }) =>
          `the backup lacks the manifest ${name}, which the server had not received when it saved the backup: reapply the manifest after the restore`,
      ),
      ...(unknown.length === 0
        ? []
        : [
            `the backup does not record its cluster’s bootstrap flags. Its data works here only if that cluster also had: ${unknown.join(' ')}`,
          ]),
      ...(saved?.args == null ? [] : argumentWarnings(saved.args, cluster)),
    ],
  }
}

/**
 * Throws if an immutable k3s flag differs between backup and cluster. Returns the flags that the backup did not record.
 */
function checkFixedFlags(
  fixed: SavedSettings['fixed'],
  { server }: KubernetesSettings,
  what: string,
): string[] {
  const here = fixedFlagsOf(server.args)

  const written = (flags: readonly string[], values: SavedSettings['fixed']): string[] =>
    flags.map((flag) => `--${flag}=${values[flag]}`)

  const unknown = BOOTSTRAP_FLAGS.filter((flag) => fixed[flag] === undefined)
  const differing = BOOTSTRAP_FLAGS.filter((flag) => !unknown.includes(flag) && fixed[flag] !== here[flag])
  if (differing.length === 0) return written(unknown, here)
  const [needed, found] = [fixed, here].map((values) => written(differing, values).join(' '))
  throw new BackupError(
    `${what} is from a cluster with ${needed}, but this one has ${found}, and k3s cannot change these flags after a cluster is created`,
    `nothing was changed. Create the cluster again with ${needed} in distribution.args on every machine (docs/backups.md, "Restoring"), and restore there`,
  )
}

/**
 * Warns if the backup's k3s or k0s server arguments differ from the cluster's. A restore keeps the cluster's arguments,
 * because they may be specific to its site.
 */
function argumentWarnings(saved: readonly string[], { kind, settings }: RestoringCluster): string[] {
  const [then = [], now = []] = [saved, settings.server.args].map((args) =>
    parseFlags(args, RESERVED[kind].letters)
      .filter(({ name }) => !BOOTSTRAP_FLAGS.some((flag) => flag === name))
      .map(({ name, value }) => (value === null ? `--${name}` : `--${name}=${value}`)),
  )
  const lacking = then.filter((flag) => !now.includes(flag))
  const added = now.filter((flag) => !then.includes(flag))
  const sides = [
    ...(lacking.length === 0 ? [] : [`only the backup’s cluster had ${lacking.join(' ')}`]),
    ...(added.length === 0 ? [] : [`only this one has ${added.join(' ')}`]),
  ]
  if (sides.length === 0) return []
  return [`distribution.args stay as they are: ${sides.join(', and ')}. \`muster config edit\` changes them`]
}

/** Warns about the cluster settings and uploaded images in a backup that a datastore-only restore leaves out. */
export function setupWarnings(saved: Setup, current: Setup, what: string): string[] {
  const left = new Set([
    ...differingSettings(saved.settings, current.settings).map((name) => SETTINGS[name].keys[0]),
    ...saved.archives
      .filter(({ sha256 }) => !current.archives.some((one) => one.sha256 === sha256))
      .map(({ app }) => `the uploaded images of ${app}`),
  ])
  if (left.size === 0) return []
  return [
    `the following differ from the backup, and this command does not restore them: ${[...left].join(', ')}. To restore settings and images too, use \`muster snapshot recover ${what}\``,
  ]
}

/** Names the images of each manifest that are not among the backup's uploads. 0.4.0 could lose an upload unnoticed. */
export async function imageWarnings(
  { manifests }: Pick<SavedSettings, 'manifests'>,
  archives: Setup['archives'],
): Promise<string[]> {
  const uploaded = new Set(archives.flatMap(({ images }) => images))
  const warnings: string[] = []
  for (const { name, packed } of manifests) {
    if (packed === null) continue
    const named = new Set<string>()
    for await (const object of manifestObjects(await promisify(gunzip)(Buffer.from(packed, 'base64')))) {
      if (at(object, 'kind') === 'HelmChart') {
        warnings.push(`The images of the Helm chart in ${name} cannot be checked before the restore.`)
      }
      for (const image of containersOf(object).map((container) => at(container, 'image'))) {
        if (typeof image === 'string') named.add(fullImageName(image))
      }
    }
    const absent = [...named.difference(uploaded)]
    if (absent.length > 0) {
      warnings.push(
        `The backup has no upload of these images of ${name}, so the machines must have or pull them: ${absent.join(', ')}.`,
      )
    }
  }
  return warnings
}

const LIST = 'manifests.json'

export async function unpackManifests(
  saved: SavedSettings | null,
  { manifests }: Takeover,
  opened: string,
): Promise<void> {
  for (const { sha256, packed } of saved?.manifests ?? []) {
    if (packed !== null) {
      await writeDurably(join(opened, sha256), await promisify(gunzip)(Buffer.from(packed, 'base64')))
    }
  }
  await writeDurably(join(opened, LIST), JSON.stringify(manifests))
}

/**
 * Adds a decrypted backup's manifests to this machine's content store, from which other servers can download them.
 * Returns the manifests, or null if their files are missing or damaged.
 */
export async function adoptManifests(
  opened: string,
  content: Pick<Content, 'adoptLocal' | 'withhold'>,
): Promise<readonly Manifest[] | null> {
  if (!existsSync(join(opened, LIST))) return null
  const manifests = manifestListSchema.parse(JSON.parse(await readFile(join(opened, LIST), 'utf8')))
  for (const { sha256 } of manifests) {
    content.withhold(sha256)
    if ((await content.adoptLocal(join(opened, sha256))).sha256 !== sha256) return null
  }
  return manifests
}
