/** Defines a backup's `ClusterSetup`: the cluster settings and the list of uploaded container images. */
import * as z from 'zod'
import { encode, sameBytes } from '../../../core/base/codec.ts'
import { type SettingName, settingsWhere } from '../../../core/base/setting-keys.ts'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import { appArchivesSchema } from '../../../core/kubernetes/app-archives.ts'
import { clusterSettingsSchema } from '../../../core/plan/cluster-settings.ts'

export const setupSchema = z.object({
  settings: clusterSettingsSchema,
  /** The cluster settings according to this server's configuration files. Commands may have changed them since. */
  configured: clusterSettingsSchema,
  archives: appArchivesSchema,
})
export type ClusterSetup = z.infer<typeof setupSchema>

export interface UploadedImage {
  readonly name: string
  readonly sha256: string
}

/** Lists the container image archives that have no URL from which a new cluster could download them. */
export const listUploadedImages = ({ settings, archives }: ClusterSetup): UploadedImage[] => [
  ...archives.map(({ images, sha256 }) => ({ name: images.join(', '), sha256 })),
  ...(settings.k3s?.images.filter(({ url }) => url === null) ?? []),
]

export const settingOf = (settings: ClusterSettings, name: SettingName): unknown =>
  name.split('.').reduce<unknown>((value, key) => Object(value)[key], settings)

export const agreeOnSetting = (name: SettingName, a: ClusterSettings, b: ClusterSettings): boolean =>
  sameBytes(encode(settingOf(a, name) ?? null), encode(settingOf(b, name) ?? null))

/**
 * Lists the individual settings whose values differ. Manifests are not compared, because they are restored separately.
 */
export const differingSettings = (a: ClusterSettings, b: ClusterSettings): SettingName[] =>
  settingsWhere(() => true).filter(
    (name) => !['k3s.server', 'k3s.agent', 'k3s.manifests'].includes(name) && !agreeOnSetting(name, a, b),
  )
