/** A model of IPv4 firewall rules that fits both ufw and firewalld. */
import ipaddr from 'ipaddr.js'

type Direction = 'in' | 'out' | 'routed'

/** Traffic that the cluster needs. It has a port on the LAN, or else covers all ports of an interface or a range. */
export interface Traffic {
  readonly purpose: string
  /** Whether the cluster certainly fails without it. */
  readonly isEssential: boolean
  readonly direction: Direction
  /** For example `7946/tcp`. */
  readonly port?: string
  readonly device?: string
  readonly from?: string | undefined
  readonly to?: string | undefined
  /** The ranges, such as that of the pods, which `from` and `to` do not include. */
  readonly excludedRanges?: readonly string[] | undefined
}

interface Blockage {
  /** The commands that let the traffic pass. */
  readonly commands: readonly string[]
  /** False if the traffic may still pass, for example from certain senders or on another interface. */
  readonly isCertain: boolean
  /** Names the rules or policies that stop the traffic. The commands for ufw and firewalld need no such name. */
  readonly blockingRules?: readonly string[]
}

export type Verdict = Blockage | 'passes' | 'unknown'

/** A missing field matches all traffic. */
export interface Rule {
  readonly allows: boolean
  readonly direction?: Direction
  /** For example `7946/tcp`, `7000-8000/udp` or `7946/any`. */
  readonly ports?: readonly string[] | undefined
  readonly device?: string | undefined
  readonly from?: string | undefined
  readonly to?: string | undefined
  /** Returns the commands that let the traffic pass in spite of this rule. */
  fix(traffic: Traffic): string[]
}

export interface Firewall {
  readonly name: 'ufw' | 'firewalld'
  /** The first matching rule decides. Null if the rules cannot be read. */
  readonly rules: readonly Rule[] | null
  /** The commands that put fixes into effect. */
  readonly reload: readonly string[]
}

/** Whether the first address or range includes the second. */
export function coversAddress(outer: string | undefined, inner = ''): boolean {
  if (outer === undefined) return true
  const outerCidr = outer.includes('/') ? outer : `${outer}/32`
  const innerCidr = inner.includes('/') ? inner : `${inner}/32`
  if (!ipaddr.IPv4.isValidCIDR(outerCidr) || !ipaddr.IPv4.isValidCIDR(innerCidr)) return false

  const [address, prefixLength] = ipaddr.IPv4.parseCIDR(innerCidr)
  const range = ipaddr.IPv4.parseCIDR(outerCidr)
  return range[1] <= prefixLength && address.match(range)
}

export function coversPort(range: string, port = ''): boolean {
  const [, first, last = first, protocol] = /^(\d+)(?:[-:](\d+))?\/(\w+)$/.exec(range) ?? []
  const portNumber = Number.parseInt(port, 10)
  return (
    Number(first) <= portNumber &&
    portNumber <= Number(last) &&
    (protocol === 'any' || port.endsWith(`/${protocol}`))
  )
}

/** Whether a rule's range includes any of the traffic's addresses. A missing range stands for any address. */
export const overlapsAddresses = (
  range?: string,
  addresses?: string,
  excludedRanges: readonly string[] = [],
): boolean =>
  coversAddress(range, addresses) ||
  (coversAddress(addresses, range) && !excludedRanges.some((cidr) => coversAddress(cidr, range)))

/** Whether the rule matches all of the traffic, or any part of it if `compare` is `overlapsAddresses`. */
export const matchesRule = (
  { direction, device, ports, from, to }: Rule,
  traffic: Traffic,
  compare: typeof overlapsAddresses = coversAddress,
): boolean =>
  (direction === undefined || direction === traffic.direction) &&
  (device === undefined ||
    device === traffic.device ||
    (device.endsWith('+') && traffic.device?.startsWith(device.slice(0, -1)) === true)) &&
  (ports?.some((range) => coversPort(range, traffic.port)) ?? true) &&
  compare(from, traffic.from, traffic.excludedRanges) &&
  compare(to, traffic.to, traffic.excludedRanges)
