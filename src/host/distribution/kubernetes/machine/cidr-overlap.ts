/** Detects local networks that overlap the pod or service CIDRs and would lose packets. k3s and k0s do not check. */
import ipaddr from 'ipaddr.js'
import { prefixLength } from '../../../../core/plan/mesh-addresses.ts'

export interface CidrOverlap {
  readonly flag: 'cluster-cidr' | 'service-cidr'
  readonly range: string
  readonly with: string
}

/**
 * Returns the first local network or server address that overlaps the pod or service CIDRs. Once the cluster exists and
 * cannot change its CIDRs, a network that is wider than the CIDR (from DHCP or a VPN) is accepted, because the more
 * specific pod routes take precedence.
 */
export function findCidrOverlap(
  ranges: Readonly<Record<CidrOverlap['flag'], readonly string[]>>,
  interfaces: readonly { readonly interface: string; readonly cidr: string }[],
  servers: readonly { readonly name: string; readonly address: string }[],
  clusterExists = false,
): CidrOverlap | null {
  const taken = [
    ...interfaces.map(({ interface: name, cidr }) => ({ name, cidr })),
    ...servers.map(({ name, address }) => ({ name, cidr: `${address}/32` })),
  ]
  for (const flag of ['cluster-cidr', 'service-cidr'] as const) {
    for (const range of ranges[flag]) {
      const found = taken.find(
        ({ cidr }) => overlaps(range, cidr) && !(clusterExists && prefixLength(cidr) < prefixLength(range)),
      )
      if (found !== undefined) return { flag, range, with: `${found.name} (${found.cidr})` }
    }
  }
  return null
}

/** Whether two CIDRs overlap. Invalid CIDRs return false, because k3s or k0s reports them. */
function overlaps(a: string, b: string): boolean {
  if (!ipaddr.isValidCIDR(a) || !ipaddr.isValidCIDR(b)) return false
  const [one, other] = [ipaddr.parseCIDR(a), ipaddr.parseCIDR(b)]
  if (one[0].kind() !== other[0].kind()) return false
  const length = Math.min(one[1], other[1])
  return one[0].match([other[0], length])
}
