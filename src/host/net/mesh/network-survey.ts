/** This machine's links and routes, from `ip`: whether the mesh's range is free, and its MTU. */
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { prefixLength } from '../../../core/plan/mesh-addresses.ts'
import { isPodInterface } from '../p2p/addresses/interfaces.ts'
import { toolFailed } from './mesh-problems.ts'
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
  nexthops: z.array(z.object({ dev: z.string().optional() })).optional(),
})
export type IpRoute = z.infer<typeof routeSchema>

export interface NetworkSurvey {
  readonly links: readonly IpLink[]
  /** IPv4, table main. */
  readonly routes: readonly IpRoute[]
}

export async function surveyNetwork(): Promise<NetworkSurvey> {
  const outcome = await runNetworkTool('ip', ['-json', '-details', '-batch', '-'], {
    text: 'address show\nroute show table main\n',
  })
  const result = parseSurvey(outcome.stdout)
  if (result === null) throw toolFailed('ip address show', outcome.stderr)
  return result
}

export function linkNamed({ links }: NetworkSurvey, name: string): IpLink | null {
  return links.find((link) => link.ifname === name) ?? null
}

export function parseSurvey(text: string): NetworkSurvey | null {
  const [links, routes] = text.split('\n').filter((line) => line.trim() !== '')
  if (links === undefined) return null
  try {
    return {
      // Some releases of `ip` print an empty object for nothing.
      links: z
        .array(z.unknown())
        .parse(JSON.parse(links))
        .flatMap((link) => linkSchema.safeParse(link).data ?? []),
      // A namespace without any route may have no table main.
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

/**
 * `ip -batch` lines. With the range's prefix length, the kernel adds and removes the range's route by itself.
 */
export function linkChange(
  name: string,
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
    .map(({ local, prefixlen }) => `address delete ${local}/${prefixlen} dev ${name}`)
  if (link === null || link.mtu !== mtu || !link.flags.includes('UP')) {
    lines.push(`link set dev ${name} mtu ${mtu} up`)
  }
  if (link === null || !hasAddress(link, address, cidr)) {
    lines.push(`address add ${address}/${prefixLength(cidr)} dev ${name}`)
  }
  return lines
}

export function linkCommands(
  name: string,
  link: IpLink | null,
  { address, cidr }: { readonly address: string; readonly cidr: string },
  endpoints: readonly string[],
  seen: NetworkSurvey,
): string {
  const lines = linkChange(name, link, address, cidr, meshMtu(endpoints, seen, name))
  return lines.map((line) => `${line}\n`).join('')
}

/**
 * A default route does not count, because the mesh's own is more specific. Neither does one for all private
 * addresses via a router: no such network need exist.
 */
export function overlappingRoute(cidr: string, routes: readonly IpRoute[], own: string): IpRoute | null {
  const range = ipaddr.IPv4.parseCIDR(cidr)
  const found = routes.find((route) => {
    if (devicesOf(route).includes(own)) return false
    const other = prefixOf(route)
    if (other === null || other[1] === 0) return false
    if (route.gateway !== undefined && other[1] < range[1]) return false
    return range[1] <= other[1] ? other[0].match(range) : range[0].match(other)
  })
  return found ?? null
}

/**
 * A route that takes the range's packets elsewhere, or an address of this machine in the range. A wider
 * route, which may come with any DHCP or VPN, is no conflict. Nor is kube-proxy, which may keep members'
 * addresses on an interface.
 */
export function conflictingRoute(
  cidr: string,
  { links, routes }: NetworkSurvey,
  own: string,
): IpRoute | null {
  const narrow = routes.filter((route) => (prefixOf(route)?.[1] ?? 0) >= prefixLength(cidr))
  const addresses = links.flatMap(({ ifname, addr_info }) =>
    addr_info.flatMap(({ local }) => (local === undefined ? [] : [{ dst: local, dev: ifname }])),
  )
  const others = [...narrow, ...addresses].filter((route) => !devicesOf(route).some(isPodInterface))
  return overlappingRoute(cidr, others, own)
}

/**
 * The least of the links to the endpoints, less 60 bytes for IPv4 or 80 for IPv6: WireGuard adds 32 bytes,
 * UDP 8, and the outer header 20 or 40.
 *
 * Never above the default: only the first hop is visible here, and a peer may later be reached over IPv6.
 */
export function meshMtu(endpoints: readonly string[], { links, routes }: NetworkSurvey, own: string): number {
  const mtuOf = new Map(links.map((link) => [link.ifname, link.mtu]))
  const prefixes = routes.flatMap((route) => {
    const prefix = prefixOf(route)
    const devices = devicesOf(route)
    const isInside = devices.some((device) => device === own || isPodInterface(device))
    return prefix === null || isInside ? [] : [{ prefix, devices }]
  })
  // IPv6 is assumed to leave by IPv4's default route.
  const fallback = prefixes.find(({ prefix }) => prefix[1] === 0)?.devices ?? []
  let mtu = MTU_DEFAULT
  for (const host of new Set(endpoints.map((endpoint) => endpoint.slice(0, endpoint.lastIndexOf(':'))))) {
    const ipv6 = host.startsWith('[')
    const address = ipv6 ? null : ipaddr.IPv4.parse(host)
    const best = prefixes
      .filter(({ prefix }) => address?.match(prefix))
      .reduce(
        (a, b) => (a === null || b.prefix[1] > a.prefix[1] ? b : a),
        null as (typeof prefixes)[0] | null,
      )
    for (const device of ipv6 ? fallback : (best?.devices ?? [])) {
      mtu = Math.min(mtu, (mtuOf.get(device) ?? 1_500) - (ipv6 ? 80 : 60))
    }
  }
  return Math.max(mtu, MTU_MIN)
}

const devicesOf = (route: IpRoute): string[] =>
  [route.dev, ...(route.nexthops ?? []).map((hop) => hop.dev)].filter((device) => device !== undefined)

function prefixOf(route: IpRoute): [ipaddr.IPv4, number] | null {
  if (route.dst === 'default') return [ipaddr.IPv4.parse('0.0.0.0'), 0]
  const text = route.dst.includes('/') ? route.dst : `${route.dst}/32`
  return ipaddr.IPv4.isValidCIDR(text) ? ipaddr.IPv4.parseCIDR(text) : null
}
