/**
 * Addresses that exist only with the cluster: the mesh's, pods', Services', and the servers' virtual IP. They
 * lead back into the mesh or to any server, so nobody may dial them.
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

/** The ranges of pods and Services, which each distribution has its own way to set. */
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
  // By interface, as a CNI of the user's has unknown ranges.
  const ofPods = addressesOn(isPodInterface, interfaces)
  const moved = virtualIps(interfaces)
  const hidden = addressesOn(isVirtualOrTunnel, interfaces)
  return dialableAddresses(
    own,
    (ip) => ofPods.has(ip) || moved.has(ip) || isInside(ip),
    (ip) => hidden.has(ip),
  )
}

/** Of the user's kube-vip or keepalived: a /32 within another address' subnet. */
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

/** IPv4 only: DHCPv6 gives ordinary addresses as /128. */
const isHostRoute = (cidr: string): boolean => cidr.endsWith('/32') && !cidr.includes(':')

/**
 * If this LAN overlaps the pods' or Services' range, Kubernetes refuses to start, but the machines must still
 * meet.
 */
const isOwnLan = (range: string, interfaces: Interfaces): boolean =>
  Object.entries(interfaces).some(
    ([name, list]) => !isVirtualInterface(name) && list?.some(({ address }) => isInCidr(address, range)),
  )

const hostRange = (ip: string): string => `${ip}/${ip.includes(':') ? 128 : 32}`
