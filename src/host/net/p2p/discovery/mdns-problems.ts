/** Reports local conditions that prevent mDNS from finding other machines. */
import { networkInterfaces } from 'node:os'
import { MESH_INTERFACE } from '../../../../core/base/mesh-defaults.ts'
import type { HostProblem } from '../../../../core/base/problem.ts'
import { isLinkLocal, isLoopback } from '../addresses/addresses.ts'
import { type Interfaces, isVirtualInterface } from '../addresses/interfaces.ts'
import { MDNS_PORT } from './mdns-ipv6.ts'

const PEERS_HINT = 'or list other machines under muster.discovery.peers'

export function multicastProblem(
  listenIps: readonly string[],
  interfaces: Interfaces = networkInterfaces(),
): HostProblem | null {
  // List the addresses through which mDNS could reach the LAN. The link state needs no check, because Node's
  // `networkInterfaces()` omits interfaces whose link is down.
  const lanEntries = Object.entries(interfaces).flatMap(([name, entries = []]) =>
    isVirtualInterface(name) || name === MESH_INTERFACE ? [] : entries.filter(({ internal }) => !internal),
  )
  if (lanEntries.length === 0) {
    return {
      code: 'network.no-interface',
      message: 'no network interface has a link and an address, so mDNS cannot find other machines',
      hint: `check the network cable and the switch, ${PEERS_HINT}`,
    }
  }

  if (lanEntries.every(({ address, family }) => family === 'IPv6' && isLinkLocal(address))) {
    return {
      code: 'network.no-address',
      message: `this machine has only a link-local address, ${lanEntries[0]?.address}, which other machines cannot reach`,
      hint: 'run a DHCP server on this LAN, or let each machine choose an address itself (systemd-networkd: LinkLocalAddressing=yes)',
    }
  }

  if (listenIps.every(isLoopback)) {
    return {
      code: 'network.loopback-only',
      message:
        'muster listens only on loopback addresses: peers that find this machine by mDNS cannot reach it',
      hint: `listen on a LAN address (muster.listen or --listen), ${PEERS_HINT}`,
    }
  }
  return null
}

export function socketProblem(error: Error): HostProblem {
  return {
    code: 'network.no-mdns-socket',
    message: `mDNS cannot use UDP port ${MDNS_PORT}: ${error.message}`,
    hint: `find the program that holds the port with \`ss -lunp sport = :${MDNS_PORT}\`, ${PEERS_HINT}`,
  }
}
