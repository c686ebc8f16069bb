/**
 * Identifies cluster-internal addresses: the mesh, pod and Service ranges, and the servers' virtual IP. They must not
 * be advertised or dialled, because they lead back into the mesh or to an arbitrary server.
 */
import { networkInterfaces } from 'node:os'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { ClusterSettings } from '../../../../core/base/settings.ts'
import { dialableAddresses, isInCidr } from './addresses.ts'
import {
  addressesOn,
  type Interfaces,
  isPodInterface,
  isVirtualInterface,
  isVirtualOrTunnel,
} from './interfaces.ts'

export type IsClusterInternal = (ip: string) => boolean

/** Reads the pod and Service CIDRs from the cluster settings. k3s and k0s use different settings for them. */
type CidrsOf = (settings: ClusterSettings) => Readonly<Record<string, readonly string[]>>

export function createClusterInternalCheck(
  settings: ClusterSettings,
  cidrsOf: CidrsOf,
  interfaces: () => Interfaces = networkInterfaces,
): IsClusterInternal {
  const { vpnMode, vpnCidr, k3s, address } = settings
  const alwaysInternal = [
    ...(vpnMode === 'none' ? [] : [vpnCidr]),
    ...(k3s?.kubevip ? [hostRange(k3s.kubevip.eip)] : []),
    ...(address === undefined ? [] : [hostRange(address)]),
  ]
  const podAndServiceRanges = Object.values(cidrsOf(settings)).flat()

  return (ip) =>
    alwaysInternal.some((cidr) => isInCidr(ip, cidr)) ||
    podAndServiceRanges.some((range) => isInCidr(ip, range) && !overlapsLocalLan(range, interfaces()))
}

/** Like {@link createClusterInternalCheck}, but rebuilds the check whenever the settings have a new `index`. */
export function createLiveClusterInternalCheck(
  latestSettings: () => PlannedSettings,
  cidrsOf: CidrsOf,
): IsClusterInternal {
  let cached: { readonly index: number; readonly isInside: IsClusterInternal } | null = null
  return (ip) => {
    const { index, settings } = latestSettings()
    if (cached?.index !== index) cached = { index, isInside: createClusterInternalCheck(settings, cidrsOf) }
    return cached.isInside(ip)
  }
}

interface PlannedSettings {
  readonly index: number
  readonly settings: ClusterSettings
}

export function announcedAddresses(
  localAddresses: readonly Multiaddr[],
  isClusterInternal: IsClusterInternal,
  interfaces: Interfaces = networkInterfaces(),
): Multiaddr[] {
  // Also recognise pod addresses by interface name, because the ranges of a user-installed CNI are unknown.
  const podIps = addressesOn(isPodInterface, interfaces)
  const floatingIps = virtualIps(interfaces)
  const virtualOrTunnelIps = addressesOn(isVirtualOrTunnel, interfaces)

  return dialableAddresses(
    localAddresses,
    (ip) => podIps.has(ip) || floatingIps.has(ip) || isClusterInternal(ip),
    (ip) => virtualOrTunnelIps.has(ip),
  )
}

/**
 * Finds virtual IPs like those of kube-vip or keepalived: /32 addresses within a subnet that their interface also has.
 */
function virtualIps(interfaces: Interfaces): Set<string> {
  const virtualEntries = Object.values(interfaces).flatMap((entries = []) => {
    const networks = entries.flatMap(({ cidr }) => (cidr === null || isHostRoute(cidr) ? [] : [cidr]))
    return entries.filter(
      ({ address, cidr, internal }) =>
        !internal &&
        cidr !== null &&
        isHostRoute(cidr) &&
        networks.some((network) => isInCidr(address, network)),
    )
  })
  return new Set(virtualEntries.map(({ address }) => address))
}

/**
 * Whether the CIDR is an IPv4 /32, which suggests a virtual IP. An IPv6 /128 suggests nothing, because ordinary DHCPv6
 * addresses have that prefix length.
 */
const isHostRoute = (cidr: string): boolean => cidr.endsWith('/32') && !cidr.includes(':')

/**
 * Whether one of this machine's LAN addresses lies in the given pod or Service range, which is a misconfiguration.
 * Addresses in these ranges are normally never dialled, but here that would cut the machine off from its LAN peers.
 */
const overlapsLocalLan = (range: string, interfaces: Interfaces): boolean =>
  Object.entries(interfaces).some(
    ([name, entries]) =>
      !isVirtualInterface(name) && entries?.some(({ address }) => isInCidr(address, range)),
  )

const hostRange = (ip: string): string => `${ip}/${ip.includes(':') ? 128 : 32}`
