/** Combines the cluster's settings with those in files, for `muster config apply` and `muster sites apply`. */

import type { ClusterFiles } from '../../config.ts'
import { settingsWhere, withDefaults } from '../../core/base/setting-keys.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { manifestsOf, withManifests } from '../../core/kubernetes/settings.ts'
import { addressCapacity } from '../../core/plan/mesh-addresses.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { diffSettings } from './settings-diff.ts'

export interface PruneOption {
  readonly prune?: true
}

export interface SettingsFromFiles {
  readonly desired: ClusterSettings
  /** The omitted keys that keep a value other than their default. */
  readonly keptKeys: readonly string[]
  /** The apps that stay, although the files' `distribution.manifests` lacks them. */
  readonly keptApps: readonly string[]
  /** The omitted keys that --prune resets. */
  readonly resetKeys: readonly string[]
}

export const RESET_NOTE = ' (reset to the default: no file sets it)'

const MANIFESTS_KEY = 'distribution.manifests'

export function settingsFromFiles(
  current: ClusterSettings,
  files: ClusterFiles,
  { prune }: PruneOption,
): SettingsFromFiles {
  const neverPruned: readonly string[] = settingsWhere(({ isNeverPruned }) => isNeverPruned === true)
  const unpruned = withCurrentValues(current, files, () => true)
  const desired = prune
    ? withCurrentValues(current, files, (name) => neverPruned.includes(name))
    : withCurrentApps(current, unpruned)

  const keptKeys = diffSettings(desired, withDefaults(files.cluster))
    .filter(({ key, from }) => from !== null && key !== MANIFESTS_KEY)
    .map(({ key }) => key.replace(/^(distribution\.(?:download|kubevip))\..*/, '$1'))
  const listedApps = manifestsOf(unpruned.k3s).map(({ name }) => name)
  return {
    desired,
    keptKeys: [...new Set(keptKeys)],
    keptApps: manifestsOf(desired.k3s).flatMap(({ name }) => (listedApps.includes(name) ? [] : name)),
    resetKeys: prune ? diffSettings(unpruned, desired).map(({ key }) => key) : [],
  }
}

/** Returns the files' settings, in which the chosen omitted settings, such as `k3s.version`, keep their values. */
function withCurrentValues(
  current: ClusterSettings,
  { cluster, omittedKeys }: ClusterFiles,
  isKept: (setting: string) => boolean,
): ClusterSettings {
  // If the file sets a different Kubernetes version, do not keep the download URLs of the current version.
  const isOtherVersion = !omittedKeys.includes('k3s.version') && cluster.k3s?.version !== current.k3s?.version
  const keptSettings = omittedKeys.filter(
    (name) => isKept(name) && (name !== 'k3s.artefacts' || !isOtherVersion),
  )
  const merged = keptSettings.reduce<unknown>(
    (partial, setting) => withSetting(partial, current, setting.split('.')),
    cluster,
  ) as ClusterSettings

  // A file that does not mention the distribution has the defaults of k3s, which another distribution cannot use.
  const distributionSettings = settingsWhere(({ keys }) =>
    keys.some((key) => key.startsWith('distribution.')),
  )
  const hasNoKubernetes =
    current.k3s === null && distributionSettings.every((name) => omittedKeys.includes(name))

  return {
    ...merged,
    ...(hasNoKubernetes && { k3s: null }),
    maxNodes: Math.min(merged.maxNodes, addressCapacity(merged.vpnCidr)),
  }
}

/** Copies the value at a path from `from` into a copy of `into`. Does nothing if the path does not exist. */
function withSetting(
  into: unknown,
  from: unknown,
  [name = '', ...remainingPath]: readonly string[],
): unknown {
  if (!isRecord(into) || !isRecord(from) || !(name in from)) return into
  return {
    ...into,
    [name]: remainingPath.length === 0 ? from[name] : withSetting(into[name], from[name], remainingPath),
  }
}

/** Adds the apps that only the cluster has. An app that `desired` replaces keeps its position. */
function withCurrentApps(current: ClusterSettings, desired: ClusterSettings): ClusterSettings {
  if (desired.k3s === null) return desired
  const apps = new Map(
    [...manifestsOf(current.k3s), ...manifestsOf(desired.k3s)].map((app) => [app.name, app]),
  )
  return { ...desired, k3s: withManifests(desired.k3s, [...apps.values()]) }
}
