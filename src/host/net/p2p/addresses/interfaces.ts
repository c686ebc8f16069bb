/** Classifies network interfaces by name as pod, virtual or VPN interfaces. */
import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os'
import { readTextOrNull } from '../../../base/files/read.ts'

export type Interfaces = Readonly<Record<string, readonly NetworkInterfaceInfo[] | undefined>>

const POD_INTERFACES =
  /^(cni|flannel|cali|vxlan(-v6)?\.calico|(wireguard|wg-v6)\.cali|cilium|kube|nodelocaldns|weave|cbr|tunl\d|antrea|ovn-k8s|ovn0|kilo\d)/
/**
 * Matches the interfaces of containers and VMs, such as `br-` with twelve hex digits (Docker), `vnet0` (libvirt) and
 * `tap100i0` (Proxmox). User-created interfaces such as `br-lan` and `tap0` do not match.
 */
const VIRTUAL_INTERFACES =
  /^(docker|br-[0-9a-f]{12}$|veth|virbr|lxc|lxdbr|podman|vnet\d|tap\d+i\d|fw(br|ln|pr)\d)/

/** Matches the user's VPN interfaces, whose addresses are reachable only from the same VPN. */
const TUNNEL_INTERFACES = /^(tailscale|wg)/

export const isPodInterface = (name: string): boolean => POD_INTERFACES.test(name)

export const isVirtualInterface = (name: string): boolean =>
  isPodInterface(name) || VIRTUAL_INTERFACES.test(name)

export const isVirtualOrTunnel = (name: string): boolean =>
  isVirtualInterface(name) || TUNNEL_INTERFACES.test(name)

export function addressesOn(
  matches: (name: string) => boolean,
  interfaces: Interfaces = networkInterfaces(),
): Set<string> {
  const matchingNics = Object.entries(interfaces).filter(([name]) => matches(name))
  return new Set(matchingNics.flatMap(([, entries]) => entries?.map(({ address }) => address) ?? []))
}

export function interfaceAttribute(name: string, file: 'type' | 'mtu' | 'ifindex'): string | null {
  return readTextOrNull(`/sys/class/net/${name}/${file}`)?.trim() ?? null
}

/** Whether the interface has the type ARPHRD_NONE (linux/if_arp.h), as WireGuard and tun devices do. */
export const isTunnelDevice = (name: string): boolean => interfaceAttribute(name, 'type') === '65534'

export interface LanAddress {
  readonly device: string
  readonly address: string
  readonly cidr: string
}

/** Lists this machine's IPv4 addresses on LANs. A /32 is left out, because it is usually a virtual IP. */
export const lanAddresses = (): LanAddress[] =>
  Object.entries(networkInterfaces())
    .filter(([device]) => !isVirtualOrTunnel(device) && !isTunnelDevice(device))
    .flatMap(([device, entries = []]) =>
      entries.flatMap(({ family, internal, address, cidr }) =>
        family === 'IPv4' && !internal && cidr !== null && !cidr.endsWith('/32')
          ? { device, address, cidr }
          : [],
      ),
    )

/** The NAT adapters of VirtualBox and QEMU give every guest this address, at which no other machine can reach it. */
export const GUEST_NAT_ADDRESS = '10.0.2.15'
