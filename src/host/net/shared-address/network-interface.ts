/** Adds, removes, probes and announces a secondary IP address on a network interface, using `ip`. */

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { ipv4FromNumber, ipv4ToNumber } from '../../../core/base/ipv4.ts'
import type { Explanation } from '../../../core/base/problem.ts'
import { type StartedProgram, startProgram } from '../../base/start-program.ts'
import { runNetworkTool, runTool, toolEnvironment } from '../mesh/network-tools.ts'
import { isInCidr } from '../p2p/addresses/addresses.ts'
import { isVirtualOrTunnel, lanAddresses } from '../p2p/addresses/interfaces.ts'

/** The port of the discard protocol (RFC 863). */
const DISCARD_PORT = 9

const addressesSchema = z.array(
  z.object({
    ifname: z.string().optional(),
    addr_info: z
      .array(
        z.object({
          local: z.string().optional(),
          prefixlen: z.number().optional(),
          deprecated: z.boolean().optional(),
          dadfailed: z.boolean().optional(),
          dynamic: z.boolean().optional(),
        }),
      )
      .default([]),
  }),
)
const routesSchema = z.array(
  z.object({
    dst: z.string().optional(),
    dev: z.string().optional(),
    gateway: z.string().optional(),
    type: z.string().optional(),
    table: z.coerce.string().default('main'),
  }),
)
const rulesSchema = z.array(z.object({ priority: z.number() }))
const neighboursSchema = z.array(
  z.object({ dst: z.string(), lladdr: z.string().optional(), state: z.array(z.string()).default([]) }),
)

async function queryIp<T>(schema: z.ZodType<T>, ...args: string[]): Promise<T | null> {
  const { ok, stdout } = await runNetworkTool('ip', ['-json', ...args])
  // Some versions of `ip` print nothing instead of an empty array.
  return ok ? schema.parse(stdout.trim() === '' ? [] : JSON.parse(stdout)) : null
}

const asHostCidr = (address: string): string => `${address}/${isIPv6(address) ? 128 : 32}`

export type AddressLocation =
  /** `nic` names the network interface for the virtual IP. `isSet` is true if muster has already assigned it there. */
  | { readonly kind: 'nic'; readonly nic: string; readonly isSet: boolean }
  /** The address is one of this machine's own addresses, so it cannot be the virtual IP. */
  | { readonly kind: 'local'; readonly nic: string }
  | { readonly kind: 'none' }

export async function locateAddress(address: string): Promise<AddressLocation> {
  const links = (await queryIp(addressesSchema, 'address', 'show', 'to', asHostCidr(address))) ?? []
  for (const { ifname, addr_info } of links) {
    const entry = addr_info.find(({ local }) => local === address)
    if (ifname === undefined || entry === undefined) continue
    // muster assigns its virtual IP as a /32 or /128 with the `deprecated` flag, which distinguishes it from the
    // machine's own addresses. The flag also stops the kernel from choosing it as an IPv6 source address.
    const isShared = entry.deprecated === true && entry.prefixlen === (isIPv6(address) ? 128 : 32)
    return isShared ? { kind: 'nic', nic: ifname, isSet: true } : { kind: 'local', nic: ifname }
  }

  // `fibmatch` returns the matching route, so a default route without a gateway is not mistaken for a local subnet.
  const [route] = (await queryIp(routesSchema, 'route', 'get', 'fibmatch', address)) ?? []
  const { dst, dev, gateway, type } = route ?? {}
  const isOnLink = dev !== undefined && dst !== 'default' && gateway === undefined && type === undefined
  return isOnLink && dev !== 'lo' && !isVirtualOrTunnel(dev)
    ? { kind: 'nic', nic: dev, isSet: false }
    : { kind: 'none' }
}

/** The priority of a rule that precedes those of Tailscale and wg-quick. */
const EARLY_RULE_PRIORITY = 2_500

/**
 * Describes the policy route that takes traffic for an IPv4 address on one of this machine's LANs away from that LAN.
 * @throws if the route is unknown
 */
export async function findDivertingRoute(address: string): Promise<Explanation | null> {
  const lans = lanAddresses().filter(({ cidr }) => isInCidr(address, cidr))
  const [lan] = lans
  if (lan === undefined) return null

  const [route] = (await queryIp(routesSchema, 'route', 'get', 'fibmatch', address)) ?? []
  if (route?.dev === undefined) throw new Error(`\`ip route get ${address}\` finds no interface`)
  if (['main', 'local'].includes(route.table) || lans.some(({ device }) => device === route.dev)) return null

  const rules = (await queryIp(rulesSchema, 'rule', 'show')) ?? []
  const firstPriority = rules.find(({ priority }) => priority > 0)?.priority ?? EARLY_RULE_PRIORITY
  const network = `${ipaddr.IPv4.networkAddressFromCIDR(lan.cidr)}/${lan.cidr.split('/')[1]}`
  return {
    message: `a policy route in table ${route.table} sends traffic for the LAN ${network} through ${route.dev} instead of ${lan.device}`,
    hint: `run \`ip rule add to ${network} lookup main priority ${Math.min(EARLY_RULE_PRIORITY, firstPriority - 1)}\`, and add that rule to the machine’s network configuration. Or stop the VPN from routing this LAN`,
  }
}

/** Assigns an address that the kernel removes after its lifetime, even if muster dies. Returns the error or null. */
export async function setAddress(
  address: string,
  device: string,
  lifetimeS: number | 'forever',
): Promise<string | null> {
  // Enable `ndisc_notify`, so that the kernel sends an unsolicited neighbour advertisement (IPv6's gratuitous ARP) for
  // the new address once duplicate address detection has passed.
  if (isIPv6(address)) {
    await writeFile(`/proc/sys/net/ipv6/conf/${device}/ndisc_notify`, '1').catch(() => undefined)
  }
  const { ok, stderr } = await runNetworkTool('ip', replaceAddressArgs(address, device, lifetimeS))
  return ok ? null : stderr.trim()
}

const replaceAddressArgs = (address: string, device: string, lifetimeS: number | 'forever'): string[] => [
  ...['address', 'replace', asHostCidr(address), 'dev', device],
  ...['valid_lft', String(lifetimeS), 'preferred_lft', '0'],
]

/** How long `ip -batch` gets to finish its input before it is killed. Each line takes about a millisecond. */
const EXIT_TIMEOUT_MS = 500

/**
 * Renews address lifetimes through one long-running `ip -batch`. Spawning `ip` every second would cost more CPU than
 * everything else in an idle daemon.
 */
export class AddressRenewals {
  #batchProcess: StartedProgram | null = null

  renew(address: string, device: string, lifetimeS: number | 'forever'): void {
    this.#batchProcess ??= this.#start()
    this.#batchProcess.input?.write(`${replaceAddressArgs(address, device, lifetimeS).join(' ')}\n`)
  }

  /** Stops the `ip -batch` process and waits for it to exit, so that it cannot renew the virtual IP afterwards. */
  async stop(): Promise<void> {
    const batchProcess = this.#batchProcess
    this.#batchProcess = null
    if (batchProcess === null) return

    batchProcess.ref()
    batchProcess.input?.end()
    const killTimer = setTimeout(() => batchProcess.kill('SIGKILL'), EXIT_TIMEOUT_MS)
    await batchProcess.ended
    clearTimeout(killTimer)
  }

  /** Starts `ip -batch`, which exits with the daemon because its standard input closes. */
  #start(): StartedProgram {
    const batchProcess = startProgram('ip', ['-force', '-batch', '-'], {
      stdio: ['pipe', 'ignore', 'ignore'],
      env: toolEnvironment(),
    })

    const forget = (): void => {
      if (this.#batchProcess === batchProcess) this.#batchProcess = null
    }

    // Forget the `ip -batch` process if it dies, so that the next renewal of the virtual IP's lifetime starts a new
    // one. If the address expires in between, the caller assigns it again.
    void batchProcess.ended.then(forget)
    batchProcess.unref()
    return batchProcess
  }
}

/** Removes the virtual IP from the interface. Throws if that fails, so that no other server assigns a duplicate. */
export async function removeAddress(address: string, device: string): Promise<void> {
  const { ok, stderr } = await runNetworkTool('ip', ['address', 'delete', asHostCidr(address), 'dev', device])
  if (ok) return
  // `ip address delete` also fails if the address has already expired or the interface is gone. Ignore the failure
  // only if the address is known to be gone.
  const links = await queryIp(addressesSchema, 'address', 'show', 'to', asHostCidr(address))
  if (links === null || links.some(({ ifname, addr_info }) => ifname === device && addr_info.length > 0)) {
    throw new Error(stderr.trim())
  }
}

/** The timeout for resolving a MAC address. It allows for two ARP or neighbour discovery requests, one second apart. */
const RESOLVE_TIMEOUT_MS = 1_200
const RESOLVE_POLL_INTERVAL_MS = 100

/** Returns the MAC address of the machine that currently answers for this IP address, or null. */
export async function resolveMacAddress(address: string, device: string): Promise<string | null> {
  await runNetworkTool('ip', ['neighbour', 'delete', address, 'dev', device])
  await sendDummyDatagram(null, address)

  // Poll the kernel's neighbour table for the MAC address until a deadline. A fixed number of polls could take far too
  // long, because each run of `ip` can take a second on a busy machine.
  for (const deadline = performance.now() + RESOLVE_TIMEOUT_MS; performance.now() < deadline;) {
    await sleep(RESOLVE_POLL_INTERVAL_MS)
    const [neighbour] =
      (await queryIp(neighboursSchema, 'neighbour', 'show', 'to', address, 'dev', device)) ?? []
    if (neighbour?.lladdr !== undefined && !neighbour.state.includes('FAILED')) return neighbour.lladdr
  }
  return null
}

/**
 * How long to wait for an ARP reply when checking whether another machine uses an IP. The kernel ignores replies in the
 * first second after a neighbour entry is created, so the wait must include the ARP retry after that second.
 */
const DUPLICATE_CHECK_DURATION_MS = 2_000

/**
 * Whether the kernel has flagged an IPv6 address as `dadfailed`, which means that another machine uses it. This detects
 * conflicts only for addresses without a lifetime, because the kernel deletes the others instead of flagging.
 */
export async function hasFailedDad(address: string, device: string): Promise<boolean> {
  if (!isIPv6(address)) return false
  await sleep(DUPLICATE_CHECK_DURATION_MS)
  const links =
    (await queryIp(addressesSchema, 'address', 'show', 'to', asHostCidr(address), 'dev', device)) ?? []
  return links.some(({ addr_info }) => addr_info.some(({ dadfailed }) => dadfailed === true))
}

/**
 * Returns the MAC address of another machine that also uses this IPv4 address. IPv6 needs no such check, because it has
 * duplicate address detection.
 */
export async function findDuplicateMac(address: string, device: string): Promise<string | null> {
  if (isIPv6(address)) return null
  // The kernel normally sends no ARP request for an IP that this machine has itself. Force a broadcast request by
  // adding a neighbour entry for the IP, in the `probe` state and with the broadcast MAC address.
  const entry = [address, 'dev', device]
  await runNetworkTool('ip', ['neighbour', 'replace', ...entry, 'lladdr', BROADCAST_MAC, 'nud', 'probe'])
  await sleep(DUPLICATE_CHECK_DURATION_MS)

  const [neighbour] = (await queryIp(neighboursSchema, 'neighbour', 'show', 'to', ...entry)) ?? []
  await runNetworkTool('ip', ['neighbour', 'delete', ...entry])
  return neighbour?.lladdr === undefined || neighbour.lladdr === BROADCAST_MAC ? null : neighbour.lladdr
}

const BROADCAST_MAC = 'ff:ff:ff:ff:ff:ff'

/** Announces the address by ARP, so that neighbours update their caches. The kernel does this for IPv6. */
export async function announceAddress(address: string, device: string): Promise<void> {
  if (isIPv6(address) || (await sendGratuitousArp(address, device))) return
  await triggerArpRequest(address, device)
}

const ARPING_TIMEOUT_MS = 3_000

/**
 * Sends a gratuitous ARP request (RFC 5227), the only announcement that some routers accept. It runs arping, because
 * Node has no raw sockets. arping refuses to announce an address that the interface no longer has.
 * @returns false if the arping of iputils or busybox is missing or fails
 */
async function sendGratuitousArp(address: string, device: string): Promise<boolean> {
  return (await runTool('arping', ['-U', '-c', '1', '-I', device, address], ARPING_TIMEOUT_MS)).ok
}

/**
 * Announces the virtual IP when arping is unavailable, by sending a packet from the virtual IP to an unused address on
 * the LAN. The kernel then broadcasts an ARP request with the virtual IP as sender, which updates clients' ARP caches.
 * For a destination with other traffic, the kernel might name the interface's primary address as the sender instead.
 */
async function triggerArpRequest(address: string, device: string): Promise<void> {
  const neighbours = (await queryIp(neighboursSchema, '-4', 'neighbour', 'show', 'dev', device)) ?? []
  const localIps = Object.values(networkInterfaces()).flatMap((entries = []) =>
    entries.map((entry) => entry.address),
  )
  const usedIps = new Set([...localIps, ...neighbours.map(({ dst }) => dst)])
  const networks = (networkInterfaces()[device] ?? []).flatMap(({ family, cidr }) =>
    family === 'IPv4' && cidr !== null ? [cidr] : [],
  )
  const unusedIp = nearbyAddresses(address, networks).find((ip) => !usedIps.has(ip))
  if (unusedIp === undefined) return

  await sendDummyDatagram(address, unusedIp)
  // Delete the ARP cache entry that the packet created, so that the next packet to this address also makes the kernel
  // broadcast an ARP request. That broadcast is what announces the virtual IP.
  await runNetworkTool('ip', ['neighbour', 'delete', unusedIp, 'dev', device])
}

const NEARBY_ADDRESSES_MAX = 64

/**
 * Lists other addresses in the same subnet, nearest first, excluding the network and broadcast addresses.
 * @param localCidrs the interface's IPv4 addresses, such as `192.0.2.70/26`
 */
export function nearbyAddresses(address: string, localCidrs: readonly string[]): readonly string[] {
  const ip = ipaddr.IPv4.parse(address)
  const range =
    localCidrs.find((cidr) => !cidr.endsWith('/32') && ip.match(ipaddr.IPv4.parseCIDR(cidr))) ??
    `${address}/24`
  const position = ipv4ToNumber(address)
  const first = ipv4ToNumber(ipaddr.IPv4.networkAddressFromCIDR(range).toString())
  const last = ipv4ToNumber(ipaddr.IPv4.broadcastAddressFromCIDR(range).toString())

  return Array.from({ length: NEARBY_ADDRESSES_MAX }, (_, i) =>
    i % 2 === 0 ? position - 1 - i / 2 : position + (i + 1) / 2,
  )
    .filter((candidate) => candidate > first && candidate < last)
    .map(ipv4FromNumber)
}

/** Sends a dummy datagram whose only purpose is to make the kernel resolve the destination's MAC address. */
async function sendDummyDatagram(source: string | null, destination: string): Promise<void> {
  const socket = createSocket(isIPv6(destination) ? 'udp6' : 'udp4')
  socket.on('error', () => undefined)
  try {
    socket.bind(0, source ?? undefined)
    await once(socket, 'listening')
    await new Promise<void>((resolve) =>
      socket.send(new Uint8Array(1), DISCARD_PORT, destination, () => resolve()),
    )
  } catch {
    // Ignore a send error, which means that the source address has just been removed from the interface.
  } finally {
    socket.close()
  }
}

export async function hasDhcpLease(device: string): Promise<boolean> {
  const links = (await queryIp(addressesSchema, '-4', 'address', 'show', 'dev', device)) ?? []
  return links.some(({ addr_info }) =>
    addr_info.some(({ dynamic, deprecated }) => dynamic === true && !deprecated),
  )
}
