/** Lists the networks, routes and gateways of this machine, except those of the mesh and the pods. */
import { networkInterfaces } from 'node:os'
import { type IpRoute, listDevices } from '../mesh/network-scan.ts'
import { type Interfaces, isPodInterface, isVirtualOrTunnel } from '../p2p/addresses/interfaces.ts'
import { type AddressUse, asCidr } from './conflicts.ts'

export function localNetworks(
  routes: readonly IpRoute[],
  meshInterface: string,
  interfaces: Interfaces = networkInterfaces(),
): AddressUse[] {
  const isClusterDevice = (device: string): boolean => device === meshInterface || isPodInterface(device)
  const addressUses = Object.entries(interfaces)
    .filter(([device]) => !isClusterDevice(device))
    .flatMap(([device, infos = []]) =>
      infos.map(({ address, cidr }): AddressUse => {
        if (cidr === null || device === 'lo' || isVirtualOrTunnel(device)) {
          return { kind: 'route', role: 'local address', cidr: asCidr(address), device }
        }
        return { kind: 'network', role: 'local network', cidr, device }
      }),
    )

  const externalRoutes = routes.filter(
    (route) => route.table !== 'local' && !listDevices(route).some(isClusterDevice),
  )
  return [...addressUses, ...externalRoutes.flatMap(usesOfRoute)]
}

function usesOfRoute({ dst, dev: device, gateway, table = 'main' }: IpRoute): AddressUse[] {
  if (dst === 'default') {
    return gateway === undefined ? [] : [{ kind: 'network', role: 'gateway', cidr: asCidr(gateway), device }]
  }
  // A route in a VPN's own table does not divert mesh traffic (kernel-routes.ts).
  return [{ kind: table === 'main' ? 'route' : 'optional', role: 'local route', cidr: asCidr(dst), device }]
}
