/** Selects the network interface for PXE, and checks the network that it is connected to. */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import ipaddr from 'ipaddr.js'
import { runProgram } from '../../host/base/run-program.ts'
import { ServeError } from './errors.ts'

export interface BootInterface {
  readonly name: string
  readonly address: string
  readonly netmask: string
}

/**
 * Selects the network interface on which to serve PXE requests.
 * @param name the interface to use, or null to select the only wired interface @throws ServeError
 */
export function chooseInterface(name: string | null): BootInterface {
  const allNics = Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) =>
    addresses
      .filter(({ family, internal }) => family === 'IPv4' && !internal)
      .slice(0, 1)
      .map(({ address, netmask }) => ({ name, address, netmask })),
  )

  const hasSysfsEntry = (nic: BootInterface, entry: string): boolean =>
    existsSync(`/sys/class/net/${nic.name}/${entry}`)

  // Prefer physical interfaces to virtual ones such as container bridges, and prefer Ethernet to Wi-Fi.
  const physicalNics = allNics.filter((nic) => hasSysfsEntry(nic, 'device'))
  const wiredNics = physicalNics.filter((nic) => !hasSysfsEntry(nic, 'wireless'))
  const preferredNics = [wiredNics, physicalNics].find(({ length }) => length > 0) ?? allNics

  const candidates = name === null ? preferredNics : allNics.filter((nic) => nic.name === name)
  const [selectedNic, ...otherCandidates] = candidates
  if (selectedNic !== undefined && otherCandidates.length === 0) return selectedNic

  const nicList = allNics.map((nic) => `${nic.name} (${nic.address})`).join(', ') || 'none'
  if (name !== null) {
    throw new ServeError(
      'MUSTER_E_SERVE_CARD',
      `the network interface ${name} has no IPv4 address`,
      `interfaces with an IPv4 address: ${nicList}. On an isolated network, assign an address with \`ip address add 192.0.2.1/24 dev ${name}\``,
    )
  }
  if (allNics.length === 0) {
    throw new ServeError(
      'MUSTER_E_SERVE_CARD',
      'no network interface of this computer has an IPv4 address',
      'connect this computer to the machines by cable. On an isolated network, assign an address with `ip address add 192.0.2.1/24 dev INTERFACE`',
    )
  }
  throw new ServeError(
    'MUSTER_E_SERVE_CARD',
    `cannot determine which network interface is connected to the machines: ${nicList}`,
    'select the interface with --interface',
  )
}

/** Warns if the virtual IP cannot work on this LAN. This is not an error, as the machines may move to another site. */
export function sharedAddressWarning(
  sharedAddress: string,
  { name, address, netmask }: BootInterface,
): string | null {
  if (sharedAddress === address) {
    return `the shared address ${sharedAddress} is in use by this computer (${name}): the servers cannot claim the address until this computer releases it`
  }

  const parsedAddress = ipaddr.parse(sharedAddress)
  const prefix = ipaddr.IPv4.parse(netmask).prefixLengthFromSubnetMask() ?? 0
  if (parsedAddress.kind() === 'ipv6' || parsedAddress.match(ipaddr.parse(address), prefix)) return null
  return `the shared address ${sharedAddress} is not in the network of ${name} (${address}/${prefix}), so the address will be unreachable. If the machines will stay on this network, correct \`address:\` and rebuild the image`
}

/** Requests a DHCP lease without using it. Returns the DHCP server's address, or null if none answers. */
export async function findDhcpServer(
  { name }: BootInterface,
  workDirectory: string,
  signal: AbortSignal,
): Promise<string | null> {
  const script = join(workDirectory, 'offered')
  await writeFile(script, '#!/bin/sh\n[ "$1" != bound ] || echo "offered by $serverid"\n', { mode: 0o755 })

  const options = ['-i', name, '-n', '-q', '-f', '-t', '5', '-T', '2', '-s', script]
  const { stdout } = await runProgram('busybox', ['udhcpc', ...options], { signal })
  signal.throwIfAborted()
  return /^offered by (\S+)$/m.exec(stdout)?.[1] ?? null
}
