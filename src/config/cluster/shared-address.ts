/** Reads the key `address`: the cluster's virtual IP address, which one healthy server holds at a time. */

import { isIP } from 'node:net'
import { type DistributionKind, isKubernetes } from '../../core/base/settings.ts'
import { bootstrapValue } from '../../core/kubernetes/bootstrap-flags.ts'
import { clusterK3sSettings } from '../../core/kubernetes/k3s-settings.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import type { KubernetesInputs } from './manifests.ts'
import { K0S_RANGES, KUBERNETES_RANGES, rangesOverlap } from './mesh-range.ts'

interface ClusterNetwork {
  readonly kind: DistributionKind
  readonly vpnCidr: string
  readonly k3s: KubernetesSettings | null
}

/**
 * Reads the cluster's virtual IP from `address`, or from the Kairos key `kubevip.eip`. Neither key deploys kube-vip.
 */
export function readSharedAddress(
  { muster, kairos, errors, bootstrapErrors, advice }: KubernetesInputs,
  cluster: ClusterNetwork,
): { address?: string } {
  const { values } = muster
  const { eip, enabled } = kairos.draft.k3s.kubevip
  const fromKairos = enabled === false || values.distribution?.kubevip !== undefined ? null : eip
  const address = values.address ?? fromKairos
  // `backups.drill` marks a test cluster for rehearsing a restore. That cluster has a copy of the production
  // configuration, so ignore its virtual IP, which the production cluster is still using.
  if (address === null || values.backups?.drill) return {}

  const location =
    values.address === undefined ? kairos.locationOf('kubevip.eip') : muster.locationOf('address')
  const hint = 'use a free address on the network through which clients reach the servers'
  if (rangesOverlap(`${address}/32`, cluster.vpnCidr)) {
    errors.push({
      ...location,
      message: `this address is in ${cluster.vpnCidr}, the range of the mesh, and must be outside that range`,
      hint,
    })
  }

  const overlappingRange = kubernetesRanges(cluster).find(({ range }) =>
    rangesOverlap(`${address}/32`, range),
  )
  if (overlappingRange !== undefined) {
    bootstrapErrors.push({
      ...location,
      message: `this address is in ${overlappingRange.range}, which ${cluster.kind} uses for ${overlappingRange.what}, and must be outside that range`,
      hint,
    })
  }

  if (isIP(address) === 6 && isKubernetes(cluster.kind)) {
    advice.push({
      code: 'config.address-ipv6',
      message: `${location.key}: an IPv6 shared address works for kubectl but not for apps, because pods and Services have IPv4 only`,
      hint: 'for apps, use an IPv4 address',
    })
  }
  return { address }
}

function kubernetesRanges({
  kind,
  k3s,
}: ClusterNetwork): readonly { readonly what: string; readonly range: string }[] {
  if (kind === 'k0s') return K0S_RANGES
  if (k3s === null) return []
  return KUBERNETES_RANGES.flatMap(({ flag, what }) =>
    bootstrapValue(clusterK3sSettings(k3s, 'server'), flag)
      .split(',')
      .map((prefix) => ({ what, range: prefix.trim() })),
  )
}
