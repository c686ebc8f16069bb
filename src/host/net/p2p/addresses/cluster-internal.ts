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

/** Returns the pod and Service CIDRs, which each Kubernetes distribution configures differently. */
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

/** Finds floating IPs, as kube-vip or keepalived assign them: a /32 inside another subnet of the same interface. */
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

/** Whether the CIDR is an IPv4 /32. IPv6 does not count, because ordinary DHCPv6 addresses are /128. */
const isHostRoute = (cidr: string): boolean => cidr.endsWith('/32') && !cidr.includes(':')

/**
 * Whether the LAN overlaps a pod or Service range. Addresses in such a range must stay dialable, so that peers can
 * connect even though Kubernetes cannot start.
 */
const isOwnLan = (range: string, interfaces: Interfaces): boolean =>
  Object.entries(interfaces).some(
    ([name, list]) => !isVirtualInterface(name) && list?.some(({ address }) => isInCidr(address, range)),
  )

const hostRange = (ip: string): string => `${ip}/${ip.includes(':') ? 128 : 32}`
