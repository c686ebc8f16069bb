/** Determines the cluster's pod and service CIDRs. Both lists are empty in a cluster without Kubernetes. */
import { type ClusterSettings, isKubernetes } from '../../core/base/settings.ts'
import { k3sCidrs } from './k3s/cidrs.ts'
import type { CidrOverlap } from './kubernetes/machine/cidr-overlap.ts'

export function clusterCidrs({
  distribution,
  k3s,
}: Pick<ClusterSettings, 'distribution' | 'k3s'>): Readonly<Record<CidrOverlap['flag'], readonly string[]>> {
  if (!isKubernetes(distribution)) return { 'cluster-cidr': [], 'service-cidr': [] }
  return distribution === 'k3s' ? k3sCidrs(k3s?.server.args ?? []) : K0S_CIDRS
}

/** k0s' default pod and service CIDRs, which muster keeps (k0s: docs/configuration.md, spec.network). */
export const K0S_CIDRS = { 'cluster-cidr': ['10.244.0.0/16'], 'service-cidr': ['10.96.0.0/12'] }
