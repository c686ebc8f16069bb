/**
 * What a restore takes over from a backup of Kubernetes, and what it cannot. It lies beside the opened snapshot:
 *
 *     <state>/backups/open/<id>/manifests.json    the manifests that fit the restored data
 *     <state>/backups/open/<id>/<sha256>          their files
 */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { gunzip } from 'node:zlib'
import { BOOTSTRAP_FLAGS } from '../../core/kubernetes/bootstrap-flags.ts'
import { parseFlags, RESERVED } from '../../core/kubernetes/reserved-flags.ts'
import {
  type KubernetesSettings,
  type Manifest,
  manifestListSchema,
  manifestsOf,
} from '../../core/kubernetes/settings.ts'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import type { Content } from '../../host/downloads/content.ts'
import { BackupError } from './backup-errors.ts'
import { fixedFlagsOf, type SavedSettings } from './saved-settings.ts'

export interface Takeover {
  /**
   * Those to apply from the restore on. None if the backup does not tell them: any other version of a manifest
   * would delete the restored objects that it lacks, but without a manifest they all stay.
   */
  readonly manifests: readonly Manifest[]
  /** Whether the backup tells them. */
  readonly isKnown: boolean
  /** The cluster's, before the restore. */
  readonly present: readonly Manifest[]
  /** Other differences, for the person who is about to confirm. */
  readonly remarks: readonly string[]
}

export interface RestoringCluster {
  readonly kind: 'k3s' | 'k0s'
  readonly settings: KubernetesSettings
  /** The backup was made of this very cluster. */
  readonly isSame: boolean
}

/** @throws BackupError if the data cannot work with how this cluster was founded */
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
          `the backup lacks the manifest ${name}, which its server had not received yet: apply it again afterwards`,
      ),
      ...(unknown.length === 0
        ? []
        : [
            `the backup does not tell how its cluster was founded. Its data works only if that had these flags, too: ${unknown.join(' ')}`,
          ]),
      ...(saved?.args == null ? [] : argumentWarnings(saved.args, cluster)),
    ],
  }
}

/** @returns this cluster's flags that the backup does not tell */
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
    `${what} is of a cluster with ${needed}, but this one has ${found}, which k3s takes only when a cluster is created`,
    `nothing was changed. Create the cluster again with ${needed} in distribution.args on every machine (docs/backups.md, "Restoring"), and restore there`,
  )
}

/** A restore leaves them as they are: they may name this site's addresses and files. */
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

const LIST = 'manifests.json'

export async function unpackManifests(
  saved: SavedSettings | null,
  { manifests }: Takeover,
  opened: string,
): Promise<void> {
  for (const { sha256, packed } of saved?.manifests ?? [])
    if (packed !== null)
      await writeDurably(join(opened, sha256), await promisify(gunzip)(Buffer.from(packed, 'base64')))
  await writeDurably(join(opened, LIST), JSON.stringify(manifests))
}

/**
 * Stores the files, so that all servers can get them once the plan names them.
 * @returns null if they were not unpacked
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
