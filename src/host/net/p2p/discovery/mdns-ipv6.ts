/** mDNS over IPv6. Always listens, but queries only without IPv4, or if nobody answers. */
import { createSocket } from 'node:dgram'
import multicastDNS from 'multicast-dns'

/** RFC 6762 §3. */
export const MDNS_PORT = 5353
const GROUP = 'ff02::fb'

export const mdnsGroupOn = (link: string) => ({ port: MDNS_PORT, address: `${GROUP}%${link}` })

export function openIpv6Mdns(links: readonly string[]): multicastDNS.MulticastDNS {
  const socket = createSocket({ type: 'udp6', reuseAddr: true, ipv6Only: true })
  // Otherwise multicast-dns joins the group on one interface only.
  const mdns = multicastDNS({
    socket,
    type: 'udp6',
    ip: GROUP,
    interface: '::',
    bind: false,
    multicast: false,
  })
  // The IPv4 socket reports a taken port.
  mdns.on('error', () => undefined)
  socket.bind(MDNS_PORT, () => {
    socket.setMulticastLoopback(false)
    socket.setMulticastTTL(255)
    for (const link of links) {
      try {
        socket.addMembership(GROUP, `::%${link}`)
      } catch {
        // The interface has just gone, or its IPv6 has.
      }
    }
  })
  return mdns
}
