/** Runs in a network namespace without DNS, in which the mDNS port is taken at first. Prints the results as JSON. */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLibp2p } from 'libp2p'
import { parseAddress } from '../../../../../src/host/net/p2p/addresses/addresses.ts'
import { watchConnections } from '../../../../../src/host/net/p2p/connections/connections.ts'
import { DialSlots } from '../../../../../src/host/net/p2p/dialling/dial-slots.ts'
import { PeerStore } from '../../../../../src/host/net/p2p/dialling/peer-store.ts'
import { startRedial } from '../../../../../src/host/net/p2p/dialling/redial.ts'
import { createMdnsDiscovery } from '../../../../../src/host/net/p2p/discovery/mdns.ts'
import { MDNS_PORT, openIpv6Mdns } from '../../../../../src/host/net/p2p/discovery/mdns-ipv6.ts'
import { resolveHosts } from '../../../../../src/host/net/ranges/known-hosts.ts'
import { publicNodeDefaults } from '../../../../../src/host/net/rendezvous/public-node.ts'

const NAME = 'nowhere.invalid'
const never = (): boolean => false

async function until(isTrue: () => boolean): Promise<void> {
  while (!isTrue()) await sleep(20)
}

const other = createSocket('udp6').bind(MDNS_PORT)
await once(other, 'listening')
const node = await createLibp2p({
  ...publicNodeDefaults(),
  services: { mdns: createMdnsDiscovery('_test._udp.local', [], never) },
})
const { mdns } = node.services
await mdns.begin({
  onPeer: never,
  peerCount: () => 0,
  isConnected: never,
  runningCount: () => 0,
  isForming: never,
})
await until(() => mdns.error() !== null)
const mdnsError = mdns.error()?.message

await once(other.close(), 'close')
await mdns.renew()
// The listener also tries to join the multicast group on an interface that has just been removed.
const listener = openIpv6Mdns(['gone0', 'cable'])
const [query] = await once(listener, 'query')

const targets = new PeerStore(node.peerId.toString(), never, never)
targets.addConfigured(NAME, parseAddress(NAME))
let failedDials = 0
const redial = startRedial(node, watchConnections(node), targets, {
  slots: new DialSlots(),
  isUnknown: never,
  count: () => void failedDials++,
})
await until(() => failedDials >= 2)

const hosts = [NAME, '192.0.2.7'].map((host) => ({ kind: 'optional', role: 'time server', host }) as const)
console.log(
  JSON.stringify({
    mdnsError,
    laterError: mdns.error(),
    laterQuery: query.questions[0]?.name,
    failing: redial.failingAddresses().map(({ configuredAs: written }) => written),
    resolved: (await resolveHosts(hosts)).map(({ cidr }) => cidr),
  }),
)
process.exit(0)
