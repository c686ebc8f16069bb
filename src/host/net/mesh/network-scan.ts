/** Reads this machine's links and routes with `ip`, to check that the mesh range is free and to choose the MTU. */
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { prefixLength } from '../../../core/plan/mesh-addresses.ts'
import { isPodInterface } from '../p2p/addresses/interfaces.ts'
import { toolFailedError } from './mesh-problems.ts'
import { MTU_DEFAULT, MTU_MIN } from './mesh-timing.ts'
import { runNetworkTool } from './network-tools.ts'

const linkSchema = z.object({
  ifname: z.string(),
  mtu: z.number().int().positive(),
  flags: z.array(z.string()),
  linkinfo: z.object({ info_kind: z.string().optional() }).optional(),
  addr_info: z.array(z.object({ family: z.string(), local: z.string().optional(), prefixlen: z.number() })),
})
export type IpLink = z.infer<typeof linkSchema>

const routeSchema = z.object({
  dst: z.string(),
  dev: z.string().optional(),
  gateway: z.string().optional(),
  type: z.string().optional(),
  table: z.string().optional(),
  nexthops: z.array(z.object({ dev: z.string().optional() })).optional(),
})
export type IpRoute = z.infer<typeof routeSchema>

export interface NetworkScan {
  readonly links: readonly IpLink[]
  /** The IPv4 routes of the main table. */
  readonly routes: readonly IpRoute[]
}

export async function scanNetwork(): Promise<NetworkScan> {
  const outcome = await runNetworkTool('ip', ['-json', '-details', '-batch', '-'], {
    text: 'address show\nroute show table main\n',
  })
  const scan = parseNetworkScan(outcome.stdout)
  if (scan === null) throw toolFailedError('ip address show', outcome.stderr)
  return scan
}

/** Returns the IPv4 routes of all tables, including those of VPNs. */
export const routesOfAllTables = async (): Promise<IpRoute[]> =>
  parseRoutes((await runNetworkTool('ip', ['-json', '-4', 'route', 'show', 'table', 'all'])).stdout)

export function linkNamed({ links }: NetworkScan, interfaceName: string): IpLink | null {
  return links.find((link) => link.ifname === interfaceName) ?? null
}

export function parseNetworkScan(text: string): NetworkScan | null {
  const [links, routes] = text.split('\n').filter((line) => line.trim() !== '')
  if (links === undefined) return null
  try {
    return {
      // Skip entries that do not parse: some versions of `ip` print empty objects.
      links: z
        .array(z.unknown())
        .parse(JSON.parse(links))
        .flatMap((link) => linkSchema.safeParse(link).data ?? []),
      // Default to no routes, because a network namespace without routes may have no main routing table.
      routes: parseRoutes(routes ?? '[]'),
    }
  } catch {
    return null
  }
}

const parseRoutes = (text: string): IpRoute[] =>
  z
    .array(z.unknown())
    .parse(JSON.parse(text))
    .flatMap((route) => routeSchema.safeParse(route).data ?? [])

export function hasAddress(link: IpLink, address: string, cidr: string): boolean {
  return link.addr_info.some((entry) => entry.local === address && entry.prefixlen === prefixLength(cidr))
}

/** Returns `ip -batch` lines that set the address and MTU. The kernel derives the mesh route from the prefix length. */
export function buildLinkChanges(
  interfaceName: string,
  link: IpLink | null,
  address: string,
  cidr: string,
  mtu: number,
): string[] {
  const lines = (link?.addr_info ?? [])
    .filter(
      ({ family, local, prefixlen }) =>
        family === 'inet' && !(local === address && prefixlen === prefixLength(cidr)),
    )
    .map(({ local, prefixlen }) => `address delete ${local}/${prefixlen} dev ${interfaceName}`)

  if (link === null || link.mtu !== mtu || !link.flags.includes('UP')) {
    lines.push(`link set dev ${interfaceName} mtu ${mtu} up`)
  }
  if (link === null || !hasAddress(link, address, cidr)) {
    lines.push(`address add ${address}/${prefixLength(cidr)} dev ${interfaceName}`)
  }
  return lines
}

export function linkCommands(
  interfaceName: string,
  link: IpLink | null,
  { address, cidr }: { readonly address: string; readonly cidr: string },
  endpoints: readonly string[],
  scan: NetworkScan,
): string {
  const lines = buildLinkChanges(interfaceName, link, address, cidr, meshMtu(endpoints, scan, interfaceName))
  return lines.map((line) => `${line}\n`).join('')
}

/**
 * Computes the mesh MTU: the smallest MTU of the links to the endpoints, minus 60 bytes for IPv4 or 80 for IPv6
 * (WireGuard 32, UDP 8, IP 20 or 40). The result never exceeds the default, because only the first hop is visible and a
 * peer may later be reached over IPv6.
 */
export function meshMtu(
  endpoints: readonly string[],
  { links, routes }: NetworkScan,
  meshInterface: string,
): number {
  const mtuByDevice = new Map(links.map((link) => [link.ifname, link.mtu]))
  const prefixes = routes.flatMap((route) => {
    const prefix = parsePrefix(route)
    const devices = listDevices(route)
    const isClusterInternal = devices.some((device) => device === meshInterface || isPodInterface(device))
    return prefix === null || isClusterInternal ? [] : [{ prefix, devices }]
  })

  // Assume that IPv6 traffic uses the same interface as the IPv4 default route.
  const defaultDevices = prefixes.find(({ prefix }) => prefix[1] === 0)?.devices ?? []
  let mtu = MTU_DEFAULT
  for (const host of new Set(endpoints.map((endpoint) => endpoint.slice(0, endpoint.lastIndexOf(':'))))) {
    const isIpv6 = host.startsWith('[')
    const address = isIpv6 ? null : ipaddr.IPv4.parse(host)
    const longestMatch = prefixes
      .filter(({ prefix }) => address?.match(prefix))
      .reduce(
        (a, b) => (a === null || b.prefix[1] > a.prefix[1] ? b : a),
        null as (typeof prefixes)[0] | null,
      )

    for (const device of isIpv6 ? defaultDevices : (longestMatch?.devices ?? [])) {
      mtu = Math.min(mtu, (mtuByDevice.get(device) ?? 1_500) - (isIpv6 ? 80 : 60))
    }
  }
  return Math.max(mtu, MTU_MIN)
}

export const listDevices = (route: IpRoute): string[] =>
  [route.dev, ...(route.nexthops ?? []).map((hop) => hop.dev)].filter((device) => device !== undefined)

/** Returns a route's destination as its address and prefix length, or null if it is not an IPv4 range. */
function parsePrefix(route: IpRoute): [ipaddr.IPv4, number] | null {
  if (route.dst === 'default') return [ipaddr.IPv4.parse('0.0.0.0'), 0]
  const text = route.dst.includes('/') ? route.dst : `${route.dst}/32`
  return ipaddr.IPv4.isValidCIDR(text) ? ipaddr.IPv4.parseCIDR(text) : null
}
