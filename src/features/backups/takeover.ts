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
import { containersOf, valueAtPath } from '../../config/manifest/object-checks.ts'
import { manifestObjects } from '../../config.ts'
import { SETTINGS } from '../../core/base/setting-keys.ts'
import { BOOTSTRAP_FLAGS } from '../../core/kubernetes/bootstrap-flags.ts'
import { k3sSettings } from '../../core/kubernetes/k3s-settings.ts'
import { type Flag, parseFlags, RESERVED_NAMES } from '../../core/kubernetes/reserved-flags.ts'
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
import { type ClusterSetup, differingSettings } from './core/setup.ts'
import { extractFixedFlags, fixedFlagsOnServer, type SavedSettings } from './saved-settings.ts'

/** What a datastore restore adopts from a backup besides the data. */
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
  readonly isSameCluster: boolean
}

/** Compares a backup's settings with the cluster's. Throws a BackupError if an immutable k3s flag differs. */
export function buildTakeover(
  saved: SavedSettings | null,
  cluster: RestoringCluster,
  backupLabel: string,
): Takeover {
  const needsFlagCheck = cluster.kind === 'k3s' && !cluster.isSameCluster
  const unrecordedFlags = needsFlagCheck
    ? checkFixedFlags(saved?.fixed ?? {}, cluster.settings, backupLabel)
    : []
  const includedManifests = saved?.manifests.filter(({ packed }) => packed !== null) ?? []
  const lostManifests = saved?.manifests.filter(({ packed }) => packed === null) ?? []

  return {
    manifests: includedManifests.map(({ name, url, sha256 }) => ({ name, url, sha256 })),
    isKnown: saved !== null,
    present: manifestsOf(cluster.settings),
    remarks: [
      ...lostManifests.map(
        ({ name }) =>
          `the backup lacks the manifest ${name}, which the server had not received when it saved the backup: reapply the manifest after the restore`,
      ),
      ...(unrecordedFlags.length === 0
        ? []
        : [
            `the backup does not record its cluster’s bootstrap flags. Its data works here only if that cluster also had: ${unrecordedFlags.join(' ')}`,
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
  settings: KubernetesSettings,
  backupLabel: string,
): string[] {
  const currentFlags = fixedFlagsOnServer(settings)
  // An earlier release recorded only the arguments, and spelled their values as the owner had.
  const argumentFlags = extractFixedFlags(settings.server.args)
  const savedFlags = extractFixedFlags(Object.entries(fixed).map(([flag, value]) => `--${flag}=${value}`))

  const formatFlags = (flags: readonly string[], values: SavedSettings['fixed']): string[] =>
    flags.map((flag) => `--${flag}=${values[flag]}`)

  const unrecordedFlags = BOOTSTRAP_FLAGS.filter((flag) => fixed[flag] === undefined)
  const differing = BOOTSTRAP_FLAGS.filter(
    (flag) =>
      !unrecordedFlags.includes(flag) &&
      ![currentFlags[flag], argumentFlags[flag]].includes(savedFlags[flag]),
  )
  if (differing.length === 0) return formatFlags(unrecordedFlags, currentFlags)

  const [requiredText, currentText] = [fixed, currentFlags].map((values) =>
    formatFlags(differing, values).join(' '),
  )
  throw new BackupError(
    `${backupLabel} is from a cluster with ${requiredText}, but this one has ${currentText}, and k3s cannot change these flags after a cluster is created`,
    `nothing was changed. Create the cluster again with ${requiredText} in distribution.args on every machine (docs/backups.md, "Restoring"), and restore there`,
  )
}

function readFlags(kind: RestoringCluster['kind'], args: readonly string[]): Flag[] {
  if (kind === 'k0s') return parseFlags(args, RESERVED_NAMES.k0s.shortFlags)
  const { assignments } = k3sSettings({ role: 'server', args })
  return assignments.map(({ flag, value }) => ({ name: flag, value: value === 'true' ? null : value }))
}

/**
 * Warns if the backup's k3s or k0s server arguments differ from the cluster's. A restore keeps the cluster's arguments,
 * because they may be specific to its site.
 */
function argumentWarnings(saved: readonly string[], { kind, settings }: RestoringCluster): string[] {
  const [backupFlags = [], clusterFlags = []] = [saved, settings.server.args].map((args) =>
    readFlags(kind, args)
      .filter(({ name }) => !BOOTSTRAP_FLAGS.some((flag) => flag === name))
      .map(({ name, value }) => (value === null ? `--${name}` : `--${name}=${value}`)),
  )

  const removed = backupFlags.filter((flag) => !clusterFlags.includes(flag))
  const added = clusterFlags.filter((flag) => !backupFlags.includes(flag))
  const differences = [
    ...(removed.length === 0 ? [] : [`only the backup’s cluster had ${removed.join(' ')}`]),
    ...(added.length === 0 ? [] : [`only this one has ${added.join(' ')}`]),
  ]

  if (differences.length === 0) return []
  return [
    `distribution.args stay as they are: ${differences.join(', and ')}. \`muster config edit\` changes them`,
  ]
}

/** Warns about the cluster settings and uploaded images in a backup that a datastore-only restore leaves out. */
export function setupWarnings(saved: ClusterSetup, current: ClusterSetup, backupLabel: string): string[] {
  const notRestored = new Set([
    ...differingSettings(saved.settings, current.settings).map((name) => SETTINGS[name].keys[0]),
    ...saved.archives
      .filter(({ sha256 }) => !current.archives.some((archive) => archive.sha256 === sha256))
      .map(({ app }) => `the uploaded images of ${app}`),
  ])
  if (notRestored.size === 0) return []
  return [
    `the following differ from the backup, and this command does not restore them: ${[...notRestored].join(', ')}. To restore settings and images too, use \`muster snapshot recover ${backupLabel}\``,
  ]
}

/** Names the images of each manifest that are not among the backup's uploads. 0.4.0 could lose an upload unnoticed. */
export async function imageWarnings(
  { manifests }: Pick<SavedSettings, 'manifests'>,
  archives: ClusterSetup['archives'],
): Promise<string[]> {
  const uploaded = new Set(archives.flatMap(({ images }) => images))
  const warnings: string[] = []
  for (const { name, packed } of manifests) {
    if (packed === null) continue

    const referencedImages = new Set<string>()
    for await (const object of manifestObjects(await promisify(gunzip)(Buffer.from(packed, 'base64')))) {
      if (valueAtPath(object, 'kind') === 'HelmChart') {
        warnings.push(`The images of the Helm chart in ${name} cannot be checked before the restore.`)
      }
      for (const image of containersOf(object).map((container) => valueAtPath(container, 'image'))) {
        if (typeof image === 'string') referencedImages.add(fullImageName(image))
      }
    }

    const missingImages = [...referencedImages.difference(uploaded)]
    if (missingImages.length > 0) {
      warnings.push(
        `The backup has no upload of these images of ${name}, so the machines must have or pull them: ${missingImages.join(', ')}.`,
      )
    }
  }
  return warnings
}

const MANIFEST_LIST_FILE = 'manifests.json'

export async function unpackManifests(
  saved: SavedSettings | null,
  { manifests }: Takeover,
  unpackDirectory: string,
): Promise<void> {
  for (const { sha256, packed } of saved?.manifests ?? []) {
    if (packed !== null) {
      await writeDurably(
        join(unpackDirectory, sha256),
        await promisify(gunzip)(Buffer.from(packed, 'base64')),
      )
    }
  }
  await writeDurably(join(unpackDirectory, MANIFEST_LIST_FILE), JSON.stringify(manifests))
}

/**
 * Adds a decrypted backup's manifests to this machine's content store, from which other servers can download them.
 * Returns the manifests, or null if their files are missing or damaged.
 */
export async function adoptManifests(
  unpackDirectory: string,
  content: Pick<Content, 'adoptLocal' | 'hideFromAgents'>,
): Promise<readonly Manifest[] | null> {
  if (!existsSync(join(unpackDirectory, MANIFEST_LIST_FILE))) return null

  const manifests = manifestListSchema.parse(
    JSON.parse(await readFile(join(unpackDirectory, MANIFEST_LIST_FILE), 'utf8')),
  )
  for (const { sha256 } of manifests) {
    content.hideFromAgents(sha256)
    if ((await content.adoptLocal(join(unpackDirectory, sha256))).sha256 !== sha256) return null
  }
  return manifests
}
