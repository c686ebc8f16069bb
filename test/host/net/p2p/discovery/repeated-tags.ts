/** Runs in a network namespace, and switches between two mDNS service names. Prints the numbers of open sockets. */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLibp2p } from 'libp2p'
import { createMdnsDiscovery } from '../../../../../src/host/net/p2p/discovery/mdns.ts'
import { publicNodeDefaults } from '../../../../../src/host/net/rendezvous/public-node.ts'

const never = (): boolean => false
const countSockets = (): number => readFileSync('/proc/net/udp', 'utf8').match(/:14E9 /g)?.length ?? 0

const node = await createLibp2p({
  ...publicNodeDefaults(),
  services: { mdns: createMdnsDiscovery('_a._udp.local', [], never) },
})
const { mdns } = node.services
await mdns.begin({
  onPeer: never,
  peerCount: () => 0,
  isConnected: never,
  runningCount: () => 0,
  isForming: never,
})
for (const tag of ['_b._udp.local', '_a._udp.local', '_b._udp.local']) {
  await mdns.retag(tag)
  while (countSockets() < 2) await sleep(20)
}

const running = countSockets()
await mdns.end()
console.log(JSON.stringify({ running, ended: countSockets() }))
process.exit(0)
