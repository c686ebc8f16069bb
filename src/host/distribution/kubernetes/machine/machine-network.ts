/** Addresses and interfaces of this machine, as k3s and k0s must know them. */
import { isIPv4 } from 'node:net'
import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os'
import { parseKernelRoutes, readKernelRoutes } from '../../../net/mesh/pod-routes.ts'
import {
  type Interfaces,
  interfaceAttribute,
  isVirtualOrTunnel,
} from '../../../net/p2p/addresses/interfaces.ts'
import { isPrivateIp } from '../../../net/p2p/addresses/other-sites.ts'

export interface MachineNetwork {
  /** With the node's address. */
  readonly interface: string | null
  /** Like WireGuard's, which carries no pod addresses. */
  readonly isTunnel: boolean
  readonly mtu: number | null
  /** IPv4; null where that is the node's own address, or there is none. */
  readonly lanAddress: string | null
  /** `lanAddress`; null where to the others it is another machine. */
  readonly outsideAddress: string | null
  /** Of `lanAddress`, else of the node's own address. */
  readonly lanInterface: string | null
  readonly ranges: readonly { readonly interface: string; readonly cidr: string }[]
}

/**
 * @param isAway all other servers are at other sites, where a private LAN address is some other machine:
 * nodes would send its traffic into the cluster
 */
export function readMachineNetwork(address: string, isAway = false): MachineNetwork {
  const machine = machineNetworkOf(address, networkInterfaces(), defaultRouteInterface(), hasNoWire)
  const outsideAddress = isAway && isPrivateIp(machine.lanAddress ?? '') ? null : machine.lanAddress
  return { ...machine, outsideAddress, mtu: machine.interface === null ? null : mtuOf(machine.interface) }
}

export function machineNetworkOf(
  address: string,
  all: Interfaces,
  defaultRoute: string | null,
  isTunnel: (name: string) => boolean = () => false,
): MachineNetwork {
  const held = Object.entries(all).map(([name, infos]) => ({ name, infos: infos ?? [] }))
  const own = held.find(({ infos }) => infos.some((info) => info.address === address))?.name ?? null
  const outer = held.filter(({ name }) => name !== own && name !== 'lo' && !isVirtualOrTunnel(name))
  const lan = [...outer]
    .sort((a, b) => Number(b.name === defaultRoute) - Number(a.name === defaultRoute))
    .flatMap(({ name, infos }) =>
      infos
        .filter((info) => info.family === 'IPv4' && !info.internal && !info.address.startsWith('169.254.'))
        // kube-vip moves an address with a /32: only taken without another.
        .sort((a, b) => Number(isAlone(a)) - Number(isAlone(b)))
        .map((info) => ({ name, address: info.address })),
    )[0]
  return {
    interface: own,
    isTunnel: own !== null && isTunnel(own),
    mtu: null,
    lanAddress: lan?.address ?? null,
    outsideAddress: lan?.address ?? null,
    lanInterface: lan?.name ?? own,
    ranges: held
      .filter(({ name }) => name !== 'lo' && (name === own || !isVirtualOrTunnel(name)))
      .flatMap(({ name, infos }) =>
        infos.flatMap(({ cidr }) =>
          cidr !== null && isIPv4(cidr.split('/')[0] ?? '') ? [{ interface: name, cidr }] : [],
        ),
      ),
  }
}

const isAlone = ({ cidr }: NetworkInterfaceInfo): boolean => cidr?.endsWith('/32') ?? false

/** The kernel's type ARPHRD_NONE (linux/if_arp.h): WireGuard, tun. */
const hasNoWire = (name: string): boolean => interfaceAttribute(name, 'type') === '65534'

function mtuOf(name: string): number | null {
  const text = interfaceAttribute(name, 'mtu')
  return text === null ? null : Number(text)
}

/** A VPN for all traffic has 0.0.0.0/1 and 128.0.0.0/1 instead of a default route. */
function defaultRouteInterface(): string | null {
  try {
    const found = parseKernelRoutes(readKernelRoutes()).find(
      ({ destination, mask }) => destination === '00000000' && mask === '00000000',
    )
    return found?.device ?? null
  } catch {
    return null
  }
}
