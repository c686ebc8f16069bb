/** Reads this machine's addresses and network interfaces for the configuration of k3s and k0s. */
import { isIPv4 } from 'node:net'
import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os'
import { defaultRoutes } from '../../../net/mesh/pod-routes.ts'
import { isInCidr } from '../../../net/p2p/addresses/addresses.ts'
import {
  GUEST_NAT_ADDRESS,
  type Interfaces,
  interfaceAttribute,
  isTunnelDevice,
  isVirtualOrTunnel,
} from '../../../net/p2p/addresses/interfaces.ts'
import { isPrivateIp } from '../../../net/p2p/addresses/other-sites.ts'

export interface MachineNetwork {
  /** The network interface that has the node's address. */
  readonly interface: string | null
  /** Whether the node's interface is a tunnel such as WireGuard, which does not route pod addresses. */
  readonly isTunnel: boolean
  readonly mtu: number | null
  /** The machine's IPv4 address on the LAN. It is null if there is none, or if it is already the Node's internal IP. */
  readonly lanAddress: string | null
  /**
   * The Node's ExternalIP, which is normally its LAN address. It is null if that address is private and all other
   * servers are on other LANs, where the address may belong to an unrelated host.
   */
  readonly outsideAddress: string | null
  /** The network interface that has `lanAddress`, or else the one that has the node's address. */
  readonly lanInterface: string | null
  /** The IPv4 networks of the physical interfaces and of the node's interface. */
  readonly ranges: readonly { readonly interface: string; readonly cidr: string }[]
}

/**
 * Reads this machine's addresses and interfaces. `isAway` means that all other servers are on other LANs. A private LAN
 * address is then not used as the Node's external IP: an unrelated host on those LANs may have the same address, and
 * Kubernetes would redirect traffic that is meant for that host.
 */
export function readMachineNetwork(
  address: string,
  memberAddresses: readonly string[] = [],
  isAway = false,
): MachineNetwork {
  const machine = detectMachineNetwork(
    address,
    networkInterfaces(),
    defaultRoutes()[0]?.device ?? null,
    isTunnelDevice,
    memberAddresses,
  )

  const outsideAddress = isAway && isPrivateIp(machine.lanAddress ?? '') ? null : machine.lanAddress
  return { ...machine, outsideAddress, mtu: machine.interface === null ? null : readMtu(machine.interface) }
}

export function detectMachineNetwork(
  address: string,
  interfaces: Interfaces,
  defaultRoute: string | null,
  isTunnel: (name: string) => boolean = () => false,
  memberAddresses: readonly string[] = [],
): MachineNetwork {
  const namedInterfaces = Object.entries(interfaces).map(([name, infos]) => ({ name, infos: infos ?? [] }))
  const nodeInterface =
    namedInterfaces.find(({ infos }) => infos.some((info) => info.address === address))?.name ?? null

  const physicalInterfaces = namedInterfaces.filter(
    ({ name }) => name !== nodeInterface && name !== 'lo' && !isVirtualOrTunnel(name),
  )
  const candidates = [...physicalInterfaces]
    .sort((a, b) => Number(b.name === defaultRoute) - Number(a.name === defaultRoute))
    .flatMap(({ name, infos }) =>
      infos
        .filter((info) => info.family === 'IPv4' && !info.internal && !info.address.startsWith('169.254.'))
        // Avoid choosing a /32 as this machine's LAN address, because it may be a virtual IP that kube-vip moves
        // around.
        .sort((a, b) => Number(hasHostPrefix(a)) - Number(hasHostPrefix(b)))
        .map((info) => ({ name, address: info.address, cidr: info.cidr })),
    )
  const lan = chooseLan(
    candidates.filter(({ name }, index) => index === 0 || !isTunnel(name)),
    memberAddresses,
  )

  return {
    interface: nodeInterface,
    isTunnel: nodeInterface !== null && isTunnel(nodeInterface),
    mtu: null,
    lanAddress: lan?.address ?? null,
    outsideAddress: lan?.address ?? null,
    lanInterface: lan?.name ?? nodeInterface,
    ranges: namedInterfaces
      .filter(({ name }) => name !== 'lo' && (name === nodeInterface || !isVirtualOrTunnel(name)))
      .flatMap(({ name, infos }) =>
        infos.flatMap(({ cidr }) =>
          cidr !== null && isIPv4(cidr.split('/')[0] ?? '') ? [{ interface: name, cidr }] : [],
        ),
      ),
  }
}

interface LanCandidate {
  readonly name: string
  readonly address: string
  readonly cidr: string | null
}

/** Chooses the first candidate, unless its address is private and only another candidate leads to other members. */
function chooseLan(
  candidates: readonly LanCandidate[],
  memberAddresses: readonly string[],
): LanCandidate | undefined {
  const [firstCandidate] = candidates
  if (firstCandidate === undefined || !isPrivateIp(firstCandidate.address)) return firstCandidate

  const hasMembers = ({ address, cidr }: LanCandidate): boolean =>
    cidr !== null && !memberAddresses.includes(address) && memberAddresses.some((ip) => isInCidr(ip, cidr))

  return (
    candidates.find(hasMembers) ??
    candidates.find(({ address }) => address !== GUEST_NAT_ADDRESS) ??
    firstCandidate
  )
}

const hasHostPrefix = ({ cidr }: NetworkInterfaceInfo): boolean => cidr?.endsWith('/32') ?? false

function readMtu(name: string): number | null {
  const text = interfaceAttribute(name, 'mtu')
  return text === null ? null : Number(text)
}
