/** Defines the cluster settings that a backup includes. Later releases may add fields. */

import { readFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import * as z from 'zod'
import { withDefaults } from '../../core/base/setting-keys.ts'
import { BOOTSTRAP_FLAGS, bootstrapFlagValue, bootstrapValue } from '../../core/kubernetes/bootstrap-flags.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { MANIFESTS_MAX, manifestListSchema } from '../../core/kubernetes/settings.ts'
import { keyLabelsSchema } from '../../core/plan/key-labels.ts'
import { revokedKeysSchema } from '../../core/plan/revoked-keys.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { ownerK3sSettings } from '../../host/distribution/k3s/drop-ins.ts'
import { K3S_CONFIG_PATH } from '../../host/distribution/k3s/paths.ts'
import { type ClusterSetup, setupSchema } from './core/setup.ts'

/** The local volumes in a datastore backup, from which a recovery can be previewed without starting that datastore. */
const volumeIndexSchema = z.object({
  /** The encryption key of the volume backups. The datastore contains it too. */
  key: z.string().nullable(),
  /** `cluster` is the ID of the cluster that held the volume's data, or null if the volume had no backup record. */
  claims: z.array(z.object({ claim: z.string(), cluster: z.string().nullable() })),
})
export type VolumeIndex = z.infer<typeof volumeIndexSchema>

/** What the plan has besides the cluster settings. The bucket's credentials are never saved. */
const otherSettingsSchema = z.object({
  labels: keyLabelsSchema.optional(),
  bucketUrl: z.string().optional(),
  /** The webhook's URL, key and format, which a recovery validates. */
  webhook: z.unknown().optional(),
  heartbeat: z.unknown().optional(),
  revokedKeys: revokedKeysSchema.optional(),
})
export type OtherSettings = z.infer<typeof otherSettingsSchema>

export const savedSettingsSchema = z.object({
  manifests: z
    .array(
      z.object({
        ...manifestListSchema.element.shape,
        /** The gzipped manifest. Null if the server that saved the backup had not received the file yet. */
        packed: z.base64().nullable(),
      }),
    )
    .max(MANIFESTS_MAX),
  /** The values of the k3s flags that cannot change after bootstrap, by flag name. A missing entry means "unknown". */
  fixed: z.record(z.string().max(64), z.string().max(1_024)),
  /** The k3s or k0s server arguments at the time of the backup, or null if they are unknown. */
  args: z.array(z.string()).nullable(),
  /**
   * The cluster settings and list of uploaded images, which backups of 0.3.0 or older lack. A value in an unknown,
   * newer format is ignored, so that the datastore can still be restored.
   */
  setup: setupSchema.optional().catch(undefined),
  /** Absent in backups of 0.4.0 or older, and if Kubernetes did not respond when the backup was saved. */
  volumes: volumeIndexSchema.optional().catch(undefined),
  /** Absent in backups of 0.5.0 or older. */
  other: otherSettingsSchema.optional().catch(undefined),
})
export type SavedSettings = z.infer<typeof savedSettingsSchema>

export const buildClusterSetup = ({ settings, config, driver }: FeatureContext): ClusterSetup => ({
  settings: settings(),
  configured: withDefaults(config.settings.cluster),
  archives: driver.plan()?.archives ?? [],
})

export const extractFixedFlags = (args: readonly string[]): SavedSettings['fixed'] =>
  Object.fromEntries(BOOTSTRAP_FLAGS.map((flag) => [flag, bootstrapFlagValue(args, flag)]))

/** Includes this server's drop-ins, in which a cluster of an earlier release may have these flags. */
export function fixedFlagsOnServer(settings: KubernetesSettings | null): SavedSettings['fixed'] {
  const server = ownerK3sSettings(settings, 'server', `/${K3S_CONFIG_PATH}`)
  return Object.fromEntries(BOOTSTRAP_FLAGS.map((flag) => [flag, bootstrapValue(server, flag)]))
}

/**
 * Collects the cluster settings and manifests for a backup. `find` returns the path of the file with a given checksum.
 */
export async function settingsToSave(
  setup: ClusterSetup,
  find: (sha256: string) => Promise<string | null>,
): Promise<SavedSettings> {
  const { k3s, distribution: kind } = setup.settings
  const args = k3s?.server.args ?? []

  const savedManifests: SavedSettings['manifests'] = []
  for (const manifest of k3s?.manifests ?? []) {
    const path = await find(manifest.sha256)
    const packed = path === null ? null : await promisify(gzip)(await readFile(path))
    savedManifests.push({ ...manifest, packed: packed?.toString('base64') ?? null })
  }

  return { manifests: savedManifests, fixed: kind === 'k3s' ? fixedFlagsOnServer(k3s) : {}, args, setup }
}
