/** Converts the cluster's settings back to configuration keys under `muster:`. */

import { configValueOf, PLAIN_SETTINGS, SETTINGS } from '../../core/base/setting-keys.ts'
import type { ClusterSettings, DistributionKind } from '../../core/base/settings.ts'
import type { K3sArguments, KubernetesSettings } from '../../core/kubernetes/settings.ts'

type Redactor = (roleArgs: K3sArguments) => K3sArguments

/** Converts cluster settings to configuration keys. `redact` can redact secrets in Kubernetes arguments and variables. */
export const clusterKeys = (
  cluster: ClusterSettings,
  redact: Redactor,
): Readonly<Record<string, unknown>> => ({
  ...membershipKeys(cluster),
  vpn: vpnKeys(cluster),
  distribution: {
    kind: cluster.distribution,
    ...(cluster.k3s === null ? {} : kubernetesSettingsKeys(cluster.distribution, cluster.k3s, redact)),
  },
})

/** Converts cluster settings to the top-level keys of the `muster:` configuration block, such as `servers`. */
export const membershipKeys = (cluster: ClusterSettings): object => plainSettingKeys(cluster, '')

export const vpnKeys = (cluster: ClusterSettings): object => plainSettingKeys(cluster, 'vpn.')

const plainSettingKeys = (cluster: ClusterSettings, section: string): object =>
  Object.fromEntries(
    PLAIN_SETTINGS.flatMap((name) => {
      const [key] = SETTINGS[name].keys
      const value = configValueOf(cluster, name)
      const relativeKey = key.slice(section.length)
      return key.startsWith(section) && !relativeKey.includes('.') && value !== undefined
        ? [[relativeKey, value]]
        : []
    }),
  )

export const downloadKeys = (artefacts: KubernetesSettings['artefacts']): object =>
  Object.fromEntries(
    artefacts.map(({ arch, url, sha256 }) => [arch, { ...withoutNullValues({ url }), checksum: sha256 }]),
  )

export function kubernetesSettingsKeys(
  kind: DistributionKind,
  k3s: KubernetesSettings,
  redact: Redactor,
): object {
  const isK3s = kind === 'k3s'
  const {
    version,
    artefacts,
    images,
    manifests,
    server,
    agent,
    flannel,
    registry,
    kubevip,
    rules,
    ...remainingSettings
  } = k3s

  // Cause a compile error if a new k3s setting is not handled by this function. The two fields that are discarded here
  // have no cluster-wide configuration key.
  const { external: _, etcdHeartbeatMs: __, ...unprinted } = remainingSettings
  unprinted satisfies Record<string, never>

  return {
    ...withoutNullValues({ version }),
    ...(artefacts.length === 0 ? {} : { download: downloadKeys(artefacts) }),
    images: images.map(fileKeys),
    ...(manifests === undefined ? {} : { manifests: manifests.map(fileKeys) }),
    ...argumentKeys(redact(server), isK3s),
    agent: argumentKeys(redact(agent), isK3s),
    ...(isK3s ? { flannel, registry } : {}),
    ...(kubevip === null ? {} : { kubevip: withoutNullValues(kubevip) }),
    rules: rules.map(({ match: { names, role }, labels, taints }) => ({
      ...withoutNullValues({ names, role }),
      labels,
      taints,
    })),
  }
}

const fileKeys = ({ name, url, sha256 }: KubernetesSettings['images'][number]): object => ({
  name,
  ...withoutNullValues({ url }),
  checksum: sha256,
})

const argumentKeys = ({ args, env, replaceArgs, replaceEnv }: K3sArguments, isK3s: boolean): object => ({
  args,
  env,
  ...(isK3s ? { replace_args: replaceArgs, replace_env: replaceEnv } : {}),
})

export const withoutNullValues = (keys: Readonly<Record<string, unknown>>): object =>
  Object.fromEntries(Object.entries(keys).filter(([, value]) => value !== null))
