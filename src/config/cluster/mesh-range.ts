/** Validates the IPv4 range of the mesh, and detects overlaps with other ranges. */
import ipaddr from 'ipaddr.js'
import { describeValue } from '../config-error.ts'

type Prefix = readonly [address: ipaddr.IPv4, bits: number]

const SUGGESTED_RANGE = '10.86.0.0/16'

/** The shortest prefix length of the mesh's IPv4 range. No private range is larger than a /8. */
const PREFIX_LENGTH_MIN = 8
const PREFIX_LENGTH_MAX = 24

/** Reserved ranges that cannot be used for host addresses. */
const RESERVED_RANGES = ['0.0.0.0/8', '127.0.0.0/8', '169.254.0.0/16', '224.0.0.0/4', '240.0.0.0/4']
/** The default pod and service ranges of k3s. */
export const KUBERNETES_RANGES = [
  { flag: 'cluster-cidr', what: 'pods', range: '10.42.0.0/16' },
  { flag: 'service-cidr', what: 'services', range: '10.43.0.0/16' },
] as const
export const K0S_RANGES = [
  { what: 'pods', range: '10.244.0.0/16' },
  { what: 'services', range: '10.96.0.0/12' },
] as const
/** The private ranges of RFC 1918, and the carrier-grade NAT range of RFC 6598. */
const PRIVATE_RANGES = ['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', '100.64.0.0/10']

export function meshCidrError(text: string): string | null {
  const prefix = parsePrefix(text)
  if (prefix === null) return `must be an IPv4 prefix such as 10.86.0.0/16, not ${describeValue(text)}`

  const [, bits] = prefix
  if (bits < PREFIX_LENGTH_MIN || bits > PREFIX_LENGTH_MAX) {
    return `must be a prefix from /${PREFIX_LENGTH_MIN} to /${PREFIX_LENGTH_MAX}, not /${bits}`
  }

  const network = ipaddr.IPv4.networkAddressFromCIDR(text).toString()
  if (`${network}/${bits}` !== text) return `must begin with its network address: ${network}/${bits}`

  const reservedRange = findOverlappingRange(prefix, RESERVED_RANGES)
  if (reservedRange !== null) {
    return `overlaps with ${reservedRange}, which is reserved: no host can have an address there`
  }
  return null
}

export function kubernetesOverlapError(cidr: string): string | null {
  const overlappingRange = KUBERNETES_RANGES.find(({ range }) => rangesOverlap(cidr, range))
  return overlappingRange === undefined
    ? null
    : `overlaps with ${overlappingRange.range}, which Kubernetes uses for ${overlappingRange.what}; ${SUGGESTED_RANGE} is free`
}

export function isPrivateRange(cidr: string): boolean {
  const prefix = parsePrefix(cidr)
  return prefix !== null && PRIVATE_RANGES.some((range) => contains(ipaddr.IPv4.parseCIDR(range), prefix))
}

function parsePrefix(text: string): Prefix | null {
  return /^\d{1,3}(\.\d{1,3}){3}\/\d{1,2}$/.test(text) && ipaddr.IPv4.isValidCIDR(text)
    ? ipaddr.IPv4.parseCIDR(text)
    : null
}

const contains = (outer: Prefix, inner: Prefix): boolean => outer[1] <= inner[1] && inner[0].match([...outer])

function findOverlappingRange(prefix: Prefix, ranges: readonly string[]): string | null {
  return ranges.find((range) => prefixesOverlap(ipaddr.IPv4.parseCIDR(range), prefix)) ?? null
}

const prefixesOverlap = (first: Prefix, second: Prefix): boolean =>
  contains(first, second) || contains(second, first)

/** Whether two IPv4 ranges overlap. Returns false if either range is IPv6. */
export function rangesOverlap(first: string, second: string): boolean {
  const firstPrefix = parsePrefix(first)
  const secondPrefix = parsePrefix(second)
  return firstPrefix !== null && secondPrefix !== null && prefixesOverlap(firstPrefix, secondPrefix)
}
