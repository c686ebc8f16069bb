import ipaddr from 'ipaddr.js'
import { hostOfEndpoint } from './usable-peers.ts'

/** @param endpoints may be empty: machines in another home often have this one's */
export function haveCommonIpVersion(endpoints: readonly string[], own: Iterable<string>): boolean {
  const kinds = new Set([...own].map(kindOf))
  return endpoints.length === 0 || endpoints.map(hostOfEndpoint).some((ip) => kinds.has(kindOf(ip)))
}

/** Routers hand out fd00::/8 even without IPv6 from the provider. */
function kindOf(text: string): string {
  const ip = text.replace(/%.*/, '')
  if (!ipaddr.isValid(ip)) return 'none'
  const address = ipaddr.process(ip)
  const range = address.range()
  const isLocal = range === 'linkLocal' || range === 'uniqueLocal' || range === 'loopback'
  return isLocal ? `${address.kind()} ${range}` : address.kind()
}
