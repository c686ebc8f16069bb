/**
 * Keeps the LAN out of servers that listen on the mesh address. Linux accepts packets for a local address on every
 * interface, so any computer in the LAN can connect once it routes the mesh address through this machine.
 *
 * A TCP handshake proves that the client receives this machine's replies. The route back to the client therefore shows
 * where the client is, even if it forges its address. A routing rule would also drop the connections that kube-proxy
 * forwards from a NodePort to a `hostNetwork` pod, and a firewall rule needs a program that some systems lack.
 */
import type { Socket } from 'node:net'
import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os'
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'
import { type Interfaces, isVirtualInterface } from '../p2p/addresses/interfaces.ts'
import { findKernelRoute, isZeroHex, readKernelRoutes } from './pod-routes.ts'

type Connection = Pick<Socket, 'localAddress' | 'remoteAddress'>

/**
 * Closes a connection to the mesh address, unless it comes from the mesh, a pod, a container or this machine. Returns
 * whether the connection was closed. Connections to other addresses, as with `vpn.mode: none`, stay open.
 * @param isClusterInternal identifies pods behind network interfaces whose names muster does not know
 */
export function refuseOutsider(socket: Socket, isClusterInternal: IsClusterInternal = () => false): boolean {
  try {
    if (!isOutsider(socket, networkInterfaces(), readKernelRoutes(), isClusterInternal)) return false
  } catch {
    // Without the interfaces and routes, for example when no file descriptor is free, the client's origin is unknown.
  }
  socket.destroy()
  return true
}

/** @param routeTable the text of /proc/net/route */
export function isOutsider(
  { localAddress, remoteAddress = '' }: Connection,
  interfaces: Interfaces,
  routeTable: string,
  isClusterInternal: IsClusterInternal,
): boolean {
  const addresses = Object.entries(interfaces).flatMap(([device, entries = []]) =>
    entries.map((entry) => ({ ...entry, device })),
  )
  if (addresses.some(({ address }) => address === remoteAddress)) return false

  // The address of an interface that is down is not listed, but still accepts connections.
  const localEntries = addresses.filter(({ address }) => address === localAddress)
  const meshEntry = localEntries.find(isMeshAddress)
  if (meshEntry === undefined) return localEntries.length === 0

  const route = findKernelRoute(routeTable, remoteAddress)
  if (route === null) return true
  if (route.device === meshEntry.device || isVirtualInterface(route.device)) return false
  // The unassigned part of the pod range has no route of its own, so replies to that part go to the LAN's gateway.
  return isZeroHex(route.mask) || !isClusterInternal(remoteAddress)
}

/** The mesh is an IPv4 subnet on a tunnel, which has no MAC address. A /32 belongs to another VPN, such as Tailscale. */
const isMeshAddress = ({ family, internal, mac, netmask }: NetworkInterfaceInfo): boolean =>
  family === 'IPv4' && !internal && mac === '00:00:00:00:00:00' && netmask !== '255.255.255.255'
