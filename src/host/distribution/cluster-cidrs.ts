/** Determines the cluster's pod and service CIDRs. Both lists are empty in a cluster without Kubernetes. */

import { type ClusterSettings, isKubernetes } from '../../core/base/settings.ts'
import { clusterK3sSettings } from '../../core/kubernetes/k3s-settings.ts'
import type { ClusterRange } from '../net/ranges/conflicts.ts'
import { type Cidrs, k3sCidrs } from './k3s/cidrs.ts'

export function clusterCidrs({ distribution, k3s }: Pick<ClusterSettings, 'distribution' | 'k3s'>): Cidrs {
  if (!isKubernetes(distribution)) return { 'cluster-cidr': [], 'service-cidr': [] }
  return distribution === 'k3s' ? k3sCidrs(clusterK3sSettings(k3s, 'server')) : K0S_CIDRS
}

export const cidrFlagFor = (purpose: ClusterRange['purpose']): keyof Cidrs =>
  purpose === 'pod' ? 'cluster-cidr' : 'service-cidr'

export function kubernetesRanges(cluster: Pick<ClusterSettings, 'distribution' | 'k3s'>): ClusterRange[] {
  const cidrs = clusterCidrs(cluster)
  return (['pod', 'service'] as const).flatMap((purpose) =>
    cidrs[cidrFlagFor(purpose)].map((cidr) => ({ purpose, cidr })),
  )
}

/** k0s' default pod and service CIDRs, which muster keeps (k0s: docs/configuration.md, spec.network). */
export const K0S_CIDRS = { 'cluster-cidr': ['10.244.0.0/16'], 'service-cidr': ['10.96.0.0/12'] }
