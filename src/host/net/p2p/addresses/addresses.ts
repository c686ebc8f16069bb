/** Parses, formats and ranks peer addresses. */
import { isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import { peerIdFromString } from '@libp2p/peer-id'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import ipaddr from 'ipaddr.js'
import { errorText } from '../../../../core/base/error-text.ts'
import { NetworkError } from '../errors.ts'

/** The default peer-to-peer port. memberlist and Serf use the same port, so existing firewall presets cover it. */
export const DEFAULT_PORT = 7946

const ADDRESS_LENGTH_MAX = 512
/** Matches a host name. The last label cannot be numeric (RFC 3696 §2), so mistyped IPs like `10.0.0` fail. */
const HOST_NAME_PATTERN =
  /^(?=.{1,253}$)(?:[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?\.)*(?!\d+$)[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?$/

/**
 * Parses `ip`, `ip:port`, `[ip6]:port`, `host`, `host:port`, or a TCP multiaddr with or without a peer ID.
 * @throws NetworkError MUSTER_E_ADDRESS
 */
export function parseAddress(text: string, defaultPort: number = DEFAULT_PORT): Multiaddr {
  try {
    if (text.length > ADDRESS_LENGTH_MAX) throw new Error(`longer than ${ADDRESS_LENGTH_MAX} characters`)
    return text.startsWith('/') ? parseMultiaddr(text) : parseHostPort(text, defaultPort)
  } catch (error) {
    const reason = errorText(error)
    throw new NetworkError(
      'MUSTER_E_ADDRESS',
      `${JSON.stringify(text.slice(0, 80))} is not a valid address: ${reason}`,
      `use IP, IP:PORT, HOST:PORT, or a multiaddr such as /ip4/192.0.2.1/tcp/${DEFAULT_PORT}`,
    )
  }
}

/** Parses a TCP multiaddr. Returns null if the text is not a dialable address. */
export function readMultiaddr(text: string): Multiaddr | null {
  try {
    return text.length > ADDRESS_LENGTH_MAX ? null : parseMultiaddr(text)
  } catch {
    return null
  }
}

function parseMultiaddr(text: string): Multiaddr {
  const address = multiaddr(text)
  const names = address.getComponents().map((component) => component.name)
  const shape = names
    .map((name) => (name.startsWith('ip') || name.startsWith('dns') ? 'host' : name))
    .join('/')
  if (shape !== 'host/tcp' && shape !== 'host/tcp/p2p') {
    throw new Error('not of the form /host/tcp/port[/p2p/id]')
  }

  const id = peerIdOf(address)
  if (id !== null) peerIdFromString(id)
  return address
}

function parseHostPort(text: string, defaultPort: number): Multiaddr {
  const { host, port } = splitHostPort(text, defaultPort)
  const family = isIP(host)
  if (family === 0 && !HOST_NAME_PATTERN.test(host)) {
    throw new Error(`${JSON.stringify(host)} is neither an IP nor a host name`)
  }

  const protocol = family === 0 ? 'dns' : `ip${family}`
  return multiaddr(`/${protocol}/${host}/tcp/${port}`)
}

function splitHostPort(text: string, defaultPort: number): { host: string; port: number } {
  if (isIP(text) !== 0) return { host: text, port: defaultPort }

  const match = /^(?:\[([^\]]+)\]|([^:[\]]+))(?::(\d{1,5}))?$/.exec(text)
  const host = match?.[1] ?? match?.[2]
  if (host === undefined) throw new Error('neither HOST nor HOST:PORT')
  if (match?.[1] !== undefined && isIP(host) !== 6) throw new Error('only an IPv6 address goes into brackets')

  const port = match?.[3] === undefined ? defaultPort : Number(match[3])
  if (port > 65_535) throw new Error(`port ${port} is above 65535`)
  return { host, port }
}

export function formatAddress(address: Multiaddr): string {
  const [host, tcp] = address.getComponents()
  const name = host?.value ?? ''
  return `${host?.name === 'ip6' ? `[${name}]` : name}:${tcp?.value ?? DEFAULT_PORT}`
}

export function ipOf(address: Multiaddr): string | null {
  const component = address
    .getComponents()
    .find((component) => component.name === 'ip4' || component.name === 'ip6')
  return component?.value ?? null
}

export function portOf(address: Multiaddr): number | null {
  const component = address.getComponents().find((component) => component.name === 'tcp')
  return component?.value === undefined ? null : Number(component.value)
}

export function peerIdOf(address: Multiaddr): string | null {
  return address.getComponents().findLast((component) => component.name === 'p2p')?.value ?? null
}

export function withoutPeerId(address: Multiaddr): Multiaddr {
  const id = peerIdOf(address)
  return id === null ? address : address.decapsulate(`/p2p/${id}`)
}

export function isLoopback(ip: string): boolean {
  return ipaddr.isValid(ip) && ipaddr.process(ip).range() === 'loopback'
}

export function isInCidr(ip: string, cidr: string): boolean {
  if (!ipaddr.isValid(ip)) return false
  const address = ipaddr.process(ip)
  // `ipaddr.parseCIDR` would throw and catch an error for every IPv4 range.
  const [range, bits] = (cidr.includes(':') ? ipaddr.IPv6 : ipaddr.IPv4).parseCIDR(cidr)
  return address.kind() === range.kind() && address.match(range, bits)
}

/**
 * Selects the addresses to advertise. Link-local IPv4 (self-assigned without DHCP) and then loopback are used only if
 * there is nothing better. fe80::/10 is dropped because it is useless without an interface name.
 * @param isHidden identifies addresses that are not on the LAN, such as those of container bridges
 */
export function dialableAddresses(
  addresses: readonly Multiaddr[],
  isClusterInternal: (ip: string) => boolean,
  isHidden: (ip: string) => boolean = () => false,
): Multiaddr[] {
  const candidates = addresses.filter((address) => {
    const ip = ipOf(address)
    return ip === null || !(isClusterInternal(ip) || (ip.includes(':') && isLinkLocal(ip)))
  })

  const rank = (address: Multiaddr): number => {
    const ip = ipOf(address) ?? ''
    if (isLoopback(ip)) return 2
    return isLinkLocal(ip) ? 1 : 0
  }

  // Accept the best rank among the LAN addresses, but never loopback (2) if any other address exists.
  const worstAcceptedRank = Math.min(
    ...candidates.filter((address) => !isHidden(ipOf(address) ?? '')).map(rank),
    candidates.some((address) => rank(address) < 2) ? 1 : 2,
  )

  // Sort addresses that are not on the LAN, such as those of container bridges, last. Peers dial only the first few
  // addresses that a machine advertises.
  const hiddenRank = (address: Multiaddr): number => Number(isHidden(ipOf(address) ?? ''))
  return candidates
    .filter((address) => rank(address) <= worstAcceptedRank)
    .sort((a, b) => hiddenRank(a) - hiddenRank(b))
}

export function isOnLocalNetwork(ip: string): boolean {
  // Strip the IPv6 zone, as in `fe80::1%eth0.100`, because ipaddr.js rejects dots and hyphens in it.
  const ipWithoutZone = ip.replace(/%.*/, '')
  return Object.values(networkInterfaces())
    .flat()
    .some((nic) => typeof nic?.cidr === 'string' && isInCidr(ipWithoutZone, nic.cidr))
}

export const isLinkLocal = (ip: string): boolean =>
  ipaddr.isValid(ip) && ipaddr.process(ip).range() === 'linkLocal'

/** Replaces port 0 with the one that the kernel chose. */
export const withChosenPort = (listen: Multiaddr, boundAddresses: readonly Multiaddr[]): Multiaddr =>
  portOf(listen) === 0 ? (boundAddresses.find((address) => ipOf(address) === ipOf(listen)) ?? listen) : listen
