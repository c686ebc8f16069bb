/** The cluster's settings as keys below `muster:`. */

import type { ClusterSettings, DistributionKind } from '../core/base/settings.ts'
import type { K3sArguments, KubernetesSettings } from '../core/kubernetes/settings.ts'

type Show = (given: K3sArguments) => K3sArguments

/** @param show hides secrets, or does not */
export const clusterKeys = (cluster: ClusterSettings, show: Show): Readonly<Record<string, unknown>> => ({
  ...membershipKeys(cluster),
  vpn: vpnKeys(cluster),
  distribution: {
    kind: cluster.distribution,
    ...(cluster.k3s === null ? {} : settingsKeys(cluster.distribution, cluster.k3s, show)),
  },
})

export const membershipKeys = (cluster: ClusterSettings): object => ({
  servers: cluster.servers,
  admission: cluster.admission,
  promote: cluster.promote,
  replace_after: cluster.replaceAfterMs === 0 ? 'never' : durationText(cluster.replaceAfterMs),
  operators: [...cluster.operators],
  max_nodes: cluster.maxNodes,
  ...(cluster.address === undefined ? {} : { address: cluster.address }),
})

export const vpnKeys = ({ vpnMode, vpnCidr }: ClusterSettings): object => ({ mode: vpnMode, cidr: vpnCidr })

export const downloadKeys = (artefacts: KubernetesSettings['artefacts']): object =>
  Object.fromEntries(
    artefacts.map(({ arch, url, sha256 }) => [arch, { ...orNothing({ url }), checksum: sha256 }]),
  )

export function settingsKeys(kind: DistributionKind, k3s: KubernetesSettings, show: Show): object {
  const isK3s = kind === 'k3s'
  return {
    ...orNothing({ version: k3s.version }),
    ...(k3s.artefacts.length === 0 ? {} : { download: downloadKeys(k3s.artefacts) }),
    images: k3s.images.map(fileKeys),
    ...(k3s.manifests === undefined ? {} : { manifests: k3s.manifests.map(fileKeys) }),
    ...argumentKeys(show(k3s.server), isK3s),
    agent: argumentKeys(show(k3s.agent), isK3s),
    ...(isK3s ? { flannel: k3s.flannel, registry: k3s.registry } : {}),
    ...(k3s.kubevip === null ? {} : { kubevip: orNothing(k3s.kubevip) }),
    rules: k3s.rules.map(({ match: { names, role }, labels, taints }) => ({
      ...orNothing({ names, role }),
      labels,
      taints,
    })),
  }
}

const fileKeys = ({ name, url, sha256 }: KubernetesSettings['images'][number]): object => ({
  name,
  ...orNothing({ url }),
  checksum: sha256,
})

const argumentKeys = ({ args, env, replaceArgs, replaceEnv }: K3sArguments, isK3s: boolean): object => ({
  args,
  env,
  ...(isK3s ? { replace_args: replaceArgs, replace_env: replaceEnv } : {}),
})

export const durationText = (ms: number): string => (ms % 1_000 === 0 ? `${ms / 1_000}s` : `${ms}ms`)

export const orNothing = (keys: Readonly<Record<string, unknown>>): object =>
  Object.fromEntries(Object.entries(keys).filter(([, value]) => value !== null))
