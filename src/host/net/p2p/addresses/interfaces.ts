/** Tells by its name whether an interface leads to other machines. */
import { readFileSync } from 'node:fs'
import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os'

export type Interfaces = Readonly<Record<string, readonly NetworkInterfaceInfo[] | undefined>>

const POD_INTERFACES =
  /^(cni|flannel|cali|vxlan(-v6)?\.calico|(wireguard|wg-v6)\.cali|cilium|kube|nodelocaldns|weave|cbr|tunl\d|antrea|ovn-k8s|ovn0|kilo\d)/
/**
 * `br-` with twelve hex digits is Docker's, `br-lan` the user's; `vnet0` (libvirt) and `tap100i0` (Proxmox)
 * are virtual machines', `tap0` the user's.
 */
const VIRTUAL_INTERFACES =
  /^(docker|br-[0-9a-f]{12}$|veth|virbr|lxc|lxdbr|podman|vnet\d|tap\d+i\d|fw(br|ln|pr)\d)/

/** The user's VPNs, usable only within the same VPN. */
const TUNNEL_INTERFACES = /^(tailscale|wg)/

export const isPodInterface = (name: string): boolean => POD_INTERFACES.test(name)
export const isVirtualInterface = (name: string): boolean =>
  isPodInterface(name) || VIRTUAL_INTERFACES.test(name)
export const isVirtualOrTunnel = (name: string): boolean =>
  isVirtualInterface(name) || TUNNEL_INTERFACES.test(name)

export function addressesOn(
  isMeant: (name: string) => boolean,
  all: Interfaces = networkInterfaces(),
): Set<string> {
  const found = Object.entries(all).filter(([name]) => isMeant(name))
  return new Set(found.flatMap(([, list]) => list?.map(({ address }) => address) ?? []))
}

export function interfaceAttribute(name: string, file: 'type' | 'mtu' | 'ifindex'): string | null {
  try {
    return readFileSync(`/sys/class/net/${name}/${file}`, 'utf8').trim()
  } catch {
    return null
  }
}
