/**
 * Discovers a disk's unlock server by broadcasting the name of its Tang key on the LAN. The responder
 * (/usr/lib/muster/keeper) runs even while its own disk is locked. Responses can be forged, but the Tang protocol
 * reveals no secret to a fake server.
 */
import { createSocket } from 'node:dgram'
import { existsSync, readdirSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import ipaddr from 'ipaddr.js'
import { UNLOCK_SERVER_PORT } from '../../host/os/encrypted-layout/paths.ts'

const BROADCASTS_MAX = 20
const BROADCAST_INTERVAL_MS = 250
const ANSWERS_MAX = 8

/**
 * Whether a network interface is physical, or is built on a physical interface. Disk unlocking can use only these,
 * because the mesh and pod interfaces do not exist that early in the boot.
 */
function isPhysical(name: string): boolean {
  if (/^(en|eth)/.test(name)) return true
  const folder = `/sys/class/net/${name}`
  const entries = existsSync(folder) ? readdirSync(folder) : []
  return entries.some(
    (entry) => entry === 'device' || (entry.startsWith('lower_') && isPhysical(entry.slice('lower_'.length))),
  )
}

export const lanAddresses = () =>
  Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) =>
    isPhysical(name.replace(/:.*/, '')) ? addresses.map((address) => ({ ...address, name })) : [],
  )

/**
 * Broadcasts for a Tang key, and returns the responders as URL hosts. It also uses link-local
 * IPv6, which needs no DHCP.
 */
export async function findUnlockServer(key: string, signal: AbortSignal): Promise<string[]> {
  const hosts = new Set<string>()
  await using ipv4Socket = createSocket('udp4')
  await using ipv6Socket = createSocket('udp6')

  for (const socket of [ipv4Socket, ipv6Socket]) {
    // Ignore socket errors: an interface may have no route yet, or the kernel may lack IPv6.
    socket.on('error', () => undefined)
    socket.on('message', (response, { address }) => {
      if (response.toString() === key && hosts.size < ANSWERS_MAX) {
        hosts.add(socket === ipv6Socket ? `[${address}]` : address)
      }
    })
  }

  ipv4Socket.bind(() => ipv4Socket.setBroadcast(true))
  for (let attempt = 0; attempt < BROADCASTS_MAX && hosts.size === 0; attempt++) {
    for (const { family, name, address, cidr } of lanAddresses()) {
      if (family === 'IPv4' && cidr !== null) {
        ipv4Socket.send(key, UNLOCK_SERVER_PORT, ipaddr.IPv4.broadcastAddressFromCIDR(cidr).toString())
      } else if (address.startsWith('fe80:')) {
        ipv6Socket.send(key, UNLOCK_SERVER_PORT, `ff02::1%${name}`)
      }
    }
    await sleep(BROADCAST_INTERVAL_MS, undefined, { signal })
  }

  return [...hosts]
}
