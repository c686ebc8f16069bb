/** Determines the cluster's pod and service CIDRs. Both lists are empty in a cluster without Kubernetes. */
import { type ClusterSettings, isKubernetes } from '../../core/base/settings.ts'
import { K0S_CIDRS } from './k0s/cidrs.ts'
import { k3sCidrs } from './k3s/cidrs.ts'
import type { CidrOverlap } from './kubernetes/machine/cidr-overlap.ts'

export function clusterCidrs({
  distribution,
  k3s,
}: Pick<ClusterSettings, 'distribution' | 'k3s'>): Readonly<Record<CidrOverlap['flag'], readonly string[]>> {
  if (!isKubernetes(distribution)) return { 'cluster-cidr': [], 'service-cidr': [] }
  return distribution === 'k3s' ? k3sCidrs(k3s?.server.args ?? []) : K0S_CIDRS
}
