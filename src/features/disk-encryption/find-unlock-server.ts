/**
 * Finds the machine that has a key, by calling the key's name on the LAN. /usr/lib/muster/keeper answers there, also
 * while its own disk is shut. Anybody else may answer too, and learns nothing from the exchange that follows.
 */
import { createSocket } from 'node:dgram'
import { existsSync, readdirSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import ipaddr from 'ipaddr.js'
import { UNLOCK_SERVER_PORT } from '../../host/os/encrypted-layout/paths.ts'

const CALLS = 20
const PAUSE_MS = 250
const ANSWERS_MAX = 8

/** Not the mesh, nor what Kubernetes makes: those are not there while the disk is shut. */
function isOnInterface(name: string): boolean {
  if (/^(en|eth)/.test(name)) return true
  const folder = `/sys/class/net/${name}`
  const entries = existsSync(folder) ? readdirSync(folder) : []
  return entries.some(
    (entry) =>
      entry === 'device' || (entry.startsWith('lower_') && isOnInterface(entry.slice('lower_'.length))),
  )
}

export const lanAddresses = () =>
  Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) =>
    isOnInterface(name.replace(/:.*/, '')) ? addresses.map((address) => ({ ...address, name })) : [],
  )

/** IPv6 needs no DHCP, whose router may take minutes longer than the machines. @returns hosts, as in URLs */
export async function findUnlockServer(key: string, signal: AbortSignal): Promise<string[]> {
  const found = new Set<string>()
  await using four = createSocket('udp4')
  await using six = createSocket('udp6')
  for (const socket of [four, six]) {
    // A card may have no route yet, or the kernel no IPv6.
    socket.on('error', () => undefined)
    socket.on('message', (said, { address }) => {
      if (said.toString() === key && found.size < ANSWERS_MAX)
        found.add(socket === six ? `[${address}]` : address)
    })
  }
  four.bind(() => four.setBroadcast(true))
  for (let call = 0; call < CALLS && found.size === 0; call++) {
    for (const { family, name, address, cidr } of lanAddresses()) {
      if (family === 'IPv4' && cidr !== null)
        four.send(key, UNLOCK_SERVER_PORT, ipaddr.IPv4.broadcastAddressFromCIDR(cidr).toString())
      else if (address.startsWith('fe80:')) six.send(key, UNLOCK_SERVER_PORT, `ff02::1%${name}`)
    }
    await sleep(PAUSE_MS, undefined, { signal })
  }
  return [...found]
}
