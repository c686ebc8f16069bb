/** Opens the IPv6 mDNS socket. muster always listens on it, but queries only if IPv4 is missing or finds no peer. */
import { createSocket } from 'node:dgram'
import multicastDNS from 'multicast-dns'

/** The mDNS port and IPv6 multicast group (RFC 6762 §3). */
export const MDNS_PORT = 5353
const MULTICAST_GROUP = 'ff02::fb'

export const mdnsGroupOn = (nic: string) => ({ port: MDNS_PORT, address: `${MULTICAST_GROUP}%${nic}` })

export function openIpv6Mdns(nics: readonly string[]): multicastDNS.MulticastDNS {
  const socket = createSocket({ type: 'udp6', reuseAddr: true, ipv6Only: true })
  // Bind and join the multicast group ourselves, because multicast-dns would join on only one interface.
  const mdns = multicastDNS({
    socket,
    type: 'udp6',
    ip: MULTICAST_GROUP,
    interface: '::',
    bind: false,
    multicast: false,
  })

  // Ignore errors of the IPv6 mDNS socket. If the mDNS port is taken, the IPv4 socket fails too and reports that.
  mdns.on('error', () => undefined)

  socket.bind(MDNS_PORT, () => {
    socket.setMulticastLoopback(false)
    socket.setMulticastTTL(255)
    for (const nic of nics) {
      try {
        socket.addMembership(MULTICAST_GROUP, `::%${nic}`)
      } catch {
        // Skip an interface that cannot join the multicast group: it was just removed, or has IPv6 disabled.
      }
    }
  })
  return mdns
}
