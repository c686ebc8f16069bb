/** Detects local networks that overlap the pod or service CIDRs and would lose packets. k3s and k0s do not check. */
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { type AddressUse, asCidr, findConflicts, type RangeConflict } from '../../../net/ranges/conflicts.ts'
import { kubernetesRanges } from '../../cluster-cidrs.ts'
import type { MachineNetwork } from './machine-network.ts'

/** Returns the first conflict of the pod or service CIDRs with a local network or a server's address. */
export function findCidrOverlap(
  { kind, settings, self, servers, clusterId }: KubernetesSpec,
  { ranges }: MachineNetwork,
): RangeConflict | null {
  const addressUses: AddressUse[] = []
  for (const { interface: device, cidr } of ranges) {
    addressUses.push({ kind: 'network', role: 'local network', cidr, device })
  }
  for (const { name, address } of [self, ...servers]) {
    addressUses.push({ kind: 'server', role: `machine ${name} at`, cidr: asCidr(address) })
  }

  const clusterRanges = kubernetesRanges({ distribution: kind, k3s: settings })
  return findConflicts(clusterRanges, addressUses, clusterId === null ? 'new' : 'formed')[0] ?? null
}
