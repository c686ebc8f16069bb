/** Compares the IP versions that two machines can use. */
import ipaddr from 'ipaddr.js'
import { hostOfEndpoint } from './usable-peers.ts'

/** Whether this machine shares an IP version with a peer. Assumes so if the peer has no usable endpoints. */
export function haveCommonIpVersion(endpoints: readonly string[], localIps: Iterable<string>): boolean {
  const localClasses = new Set([...localIps].map(classifyAddress))
  return (
    endpoints.length === 0 ||
    endpoints.map(hostOfEndpoint).some((ip) => localClasses.has(classifyAddress(ip)))
  )
}

/**
 * Classifies an address by IP version and scope. Unique local addresses (fd00::/8) get their own class, because routers
 * assign them even without IPv6 internet access.
 */
function classifyAddress(text: string): string {
  const ip = text.replace(/%.*/, '')
  if (!ipaddr.isValid(ip)) return 'none'
  const address = ipaddr.process(ip)
  const range = address.range()
  const isLocal = range === 'linkLocal' || range === 'uniqueLocal' || range === 'loopback'
  return isLocal ? `${address.kind()} ${range}` : address.kind()
}
