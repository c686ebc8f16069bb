/** Compares the mesh, pod and Service ranges with the addresses that this machine uses. */
import ipaddr from 'ipaddr.js'
import { prefixLength } from '../../../core/plan/mesh-addresses.ts'

export interface ClusterRange {
  readonly purpose: 'mesh' | 'pod' | 'service'
  readonly cidr: string
}

export interface AddressUse {
  /**
   * - `network`: the address and subnet of an interface that leads to other machines.
   * - `route`: a route in the main table, or the address of a VPN or container interface.
   * - `server`: a host that the machine needs. Servers with the same `role` can stand in for each other.
   * - `optional`: any other known destination.
   */
  readonly kind: 'network' | 'route' | 'server' | 'optional'
  /** What the addresses are to this machine, such as `name server`. */
  readonly role: string
  readonly cidr: string
  readonly device?: string | undefined
}

export interface RangeConflict {
  readonly range: ClusterRange
  readonly use: AddressUse
  /** Whether the machine loses its network, the other members, or all servers of one role. */
  readonly breaksConnectivity: boolean
}

/**
 * Returns all conflicts. A route that is wider than a range, such as 10.0.0.0/8, does not imply that the range is in
 * use. A wider local network does, but counts only while the ranges can still change.
 */
export function findConflicts(
  ranges: readonly ClusterRange[],
  uses: readonly AddressUse[],
  cluster: 'new' | 'formed',
): RangeConflict[] {
  const overlaps = (range: ClusterRange, { kind, cidr }: AddressUse): boolean => {
    if (kind !== 'network') return cidrContains(range.cidr, cidr)
    return startsIn(range.cidr, cidr) || (cluster === 'new' && cidrContains(cidr, range.cidr))
  }

  const isUnreachable = (use: AddressUse): boolean => ranges.some((range) => overlaps(range, use))

  const cutsOff = ({ purpose }: ClusterRange, { kind, role }: AddressUse): boolean => {
    if (kind === 'server') return uses.filter((use) => use.role === role).every(isUnreachable)
    // A route within the mesh range diverts the traffic to other members.
    return kind === 'network' || (kind === 'route' && purpose === 'mesh')
  }

  return ranges.flatMap((range) =>
    uses
      .filter((use) => overlaps(range, use))
      .map((use) => ({ range, use, breaksConnectivity: cutsOff(range, use) })),
  )
}

/** Whether the address of `cidr` is in `range`. An invalid range matches nothing, because k3s or k0s reports it. */
function startsIn(range: string, cidr: string): boolean {
  if (!ipaddr.isValidCIDR(range) || !ipaddr.isValidCIDR(cidr)) return false
  const parsedRange = ipaddr.parseCIDR(range)
  const [address] = ipaddr.parseCIDR(cidr)
  return address.kind() === parsedRange[0].kind() && address.match(parsedRange)
}

export const cidrContains = (outer: string, inner: string): boolean =>
  startsIn(outer, inner) && prefixLength(outer) <= prefixLength(inner)

export const asCidr = (address: string): string =>
  address.includes('/') ? address : `${address}/${address.includes(':') ? 128 : 32}`

export function formatRangeConflict({ range, use: { role, cidr, device } }: RangeConflict): string {
  const deviceText = device === undefined ? '' : ` through ${device}`
  return `the ${range.purpose} range ${range.cidr} overlaps the ${role} ${cidr.replace(/\/32$/, '')}${deviceText}`
}
