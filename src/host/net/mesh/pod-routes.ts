/**
 * Finds each peer's pod ranges, which must be among its WireGuard allowed IPs. A CNI without encapsulation, such as
 * flannel's `host-gw`, routes pod traffic via the mesh address of the pod's machine. Also reads the uplinks, interface
 * metrics and default gateway from the same kernel routing table.
 */
import { readFileSync } from 'node:fs'
import ipaddr from 'ipaddr.js'
import { readTextOrNull } from '../../base/files/read.ts'

/** Maps a peer's mesh address to its sorted pod ranges. */
export type PodRoutes = ReadonlyMap<string, readonly string[]>

const ROUTE_TABLE_PATH = '/proc/self/net/route'

/** Reads the main routing table from /proc, which is cheaper than running `ip`. */
export const readKernelRoutes = (): string => readFileSync(ROUTE_TABLE_PATH, 'utf8')

interface KernelRoute {
  readonly device: string
  readonly destination: string
  readonly gateway: string
  readonly metric: number
  readonly mask: string
}

/** Parses a routing table in the format of /proc/net/route (see proc(5)). */
export const parseKernelRoutes = (table: string): KernelRoute[] =>
  table.split('\n').map((line) => {
    const [device = '', destination = '', gateway = '', , , , metric = '', mask = ''] = line
      .trim()
      .split(/\s+/)
    return { device, destination, gateway, metric: Number(metric), mask }
  })

/** Whether a hex field of /proc/net/route is zero, which means no gateway or a default route. */
export const isZeroHex = (hex: string): boolean => /^0*$/.test(hex)

/** Returns the route with the longest prefix that matches an IPv4 address, or null if there is no such route. */
export function findKernelRoute(table: string, address: string): KernelRoute | null {
  if (!ipaddr.IPv4.isValid(address)) return null
  const ip = ipaddr.IPv4.parse(address)

  const matches = parseKernelRoutes(table).flatMap((route) => {
    const network = parseHexAddress(route.destination)
    const prefixLength = parseHexAddress(route.mask)?.prefixLengthFromSubnetMask() ?? null
    return network !== null && prefixLength !== null && ip.match(network, prefixLength)
      ? { route, prefixLength }
      : []
  })
  // The sort is stable, and the kernel lists equal prefixes in its order of preference.
  return matches.sort((a, b) => b.prefixLength - a.prefixLength)[0]?.route ?? null
}

/** Finds the ranges routed via each peer. Ranges that overlap the mesh range `cidr` are ignored. */
export function parsePodRoutes(table: string, interfaceName: string, cidr: string): PodRoutes {
  const meshRange = ipaddr.IPv4.parseCIDR(cidr)
  const rangesByPeer = new Map<string, string[]>()
  const assignedRanges = new Set<string>()

  for (const { device, destination, gateway, mask } of parseKernelRoutes(table)) {
    if (device !== interfaceName || isZeroHex(gateway) || isZeroHex(mask)) continue

    const prefixLength = parseHexAddress(mask)?.prefixLengthFromSubnetMask() ?? null
    const range = parseHexAddress(destination)
    const via = parseHexAddress(gateway)
    if (prefixLength === null || range === null || via === null || !via.match(meshRange)) continue
    // Two ranges overlap if the wider one contains the narrower one. `meshRange` is [address, prefix length].
    if (prefixLength >= meshRange[1] ? range.match(meshRange) : meshRange[0].match([range, prefixLength])) {
      continue
    }

    const rangeCidr = `${range.toString()}/${prefixLength}`
    // WireGuard allows a pod range in the allowed IPs of only one peer. If several routes lead to the same range, take
    // the first, which is the route that the kernel uses.
    if (assignedRanges.has(rangeCidr)) continue
    assignedRanges.add(rangeCidr)
    rangesByPeer.set(via.toString(), [...(rangesByPeer.get(via.toString()) ?? []), rangeCidr].sort())
  }
  return rangesByPeer
}

/** Parses an address from /proc/net/route, which is hexadecimal in host byte order: 00012A0A is 10.42.1.0. */
function parseHexAddress(hex: string): ipaddr.IPv4 | null {
  if (!/^[0-9A-F]{8}$/i.test(hex)) return null
  return new ipaddr.IPv4([...Buffer.from(hex, 'hex')].reverse())
}

interface Uplink {
  readonly device: string
  readonly gateway: string | null
  /** False for the route 0.0.0.0/1, with which a full-tunnel VPN overrides the default route. */
  readonly isDefault: boolean
}

/** Lists the routes to the internet, in the kernel's order of preference. */
export const parseUplinks = (table: string): Uplink[] =>
  parseKernelRoutes(table)
    .filter(({ destination }) => destination === '00000000')
    .map(({ device, gateway, mask }) => ({
      device,
      gateway: isZeroHex(gateway) ? null : (parseHexAddress(gateway)?.toString() ?? null),
      isDefault: isZeroHex(mask),
    }))

/** Maps each interface to the metric of its best default route, or else to the metric set on its subnet's route. */
export function interfaceMetrics(
  table: string = readTextOrNull(ROUTE_TABLE_PATH) ?? '',
): ReadonlyMap<string, number> {
  const routes = parseKernelRoutes(table)
  const defaults = routes.filter(({ mask }) => mask === '00000000')
  const subnets = routes.filter(({ gateway, metric }) => isZeroHex(gateway) && metric > 0)
  const metrics = new Map<string, number>()
  for (const { device, metric } of [...defaults, ...subnets]) {
    if (!metrics.has(device)) metrics.set(device, metric)
  }
  return metrics
}

export const defaultRoutes = (): Uplink[] =>
  parseUplinks(readTextOrNull(ROUTE_TABLE_PATH) ?? '').filter(({ isDefault }) => isDefault)

/** Returns the IPv4 address of the default route's gateway, or null if there is none. */
export const defaultGateway = (): string | null =>
  defaultRoutes().find(({ gateway }) => gateway !== null)?.gateway ?? null
