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

export function clusterInternalBy(
  settings: ClusterSettings,
  cidrsOf: CidrsOf,
  interfaces: () => Interfaces = networkInterfaces,
): IsClusterInternal {
  const { vpnMode, vpnCidr, k3s, address } = settings
  const never = [
    ...(vpnMode === 'none' ? [] : [vpnCidr]),
    ...(k3s?.kubevip ? [hostRange(k3s.kubevip.eip)] : []),
    ...(address === undefined ? [] : [hostRange(address)]),
  ]
  const ranges = Object.values(cidrsOf(settings)).flat()
  return (ip) =>
    never.some((cidr) => isInCidr(ip, cidr)) ||
    ranges.some((range) => isInCidr(ip, range) && !isOwnLan(range, interfaces()))
}

export function clusterInternalNow(newest: () => PlannedSettings, cidrsOf: CidrsOf): IsClusterInternal {
  let known: { readonly index: number; readonly isInside: IsClusterInternal } | null = null
  return (ip) => {
    const { index, settings } = newest()
    if (known?.index !== index) known = { index, isInside: clusterInternalBy(settings, cidrsOf) }
    return known.isInside(ip)
  }
}

interface PlannedSettings {
  readonly index: number
  readonly settings: ClusterSettings
}

export function announcedAddresses(
  own: readonly Multiaddr[],
  isInside: IsClusterInternal,
  interfaces: Interfaces = networkInterfaces(),
): Multiaddr[] {
  // Also recognise pod addresses by interface name, because the ranges of a user-installed CNI are unknown.
  const ofPods = addressesOn(isPodInterface, interfaces)
  const floating = virtualIps(interfaces)
  const hidden = addressesOn(isVirtualOrTunnel, interfaces)
  return dialableAddresses(
    own,
    (ip) => ofPods.has(ip) || floating.has(ip) || isInside(ip),
    (ip) => hidden.has(ip),
  )
}

/**
 * Finds virtual IPs like those of kube-vip or keepalived: /32 addresses within a subnet that their interface also has.
 */
function virtualIps(interfaces: Interfaces): Set<string> {
  const found = Object.values(interfaces).flatMap((list = []) => {
    const networks = list.flatMap(({ cidr }) => (cidr === null || isHostRoute(cidr) ? [] : [cidr]))
    return list.filter(
      ({ address, cidr, internal }) =>
        !internal &&
        cidr !== null &&
        isHostRoute(cidr) &&
        networks.some((network) => isInCidr(address, network)),
    )
  })
  return new Set(found.map(({ address }) => address))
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
const isOwnLan = (range: string, interfaces: Interfaces): boolean =>
  Object.entries(interfaces).some(
    ([name, list]) => !isVirtualInterface(name) && list?.some(({ address }) => isInCidr(address, range)),
  )

const hostRange = (ip: string): string => `${ip}/${ip.includes(':') ? 128 : 32}`
