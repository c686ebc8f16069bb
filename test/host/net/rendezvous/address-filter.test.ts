import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it } from 'vitest'
import {
  advertisedAddresses,
  DhtConnectionGater,
  filterDiscoveredAddresses,
  observedIps,
} from '../../../../src/host/net/rendezvous/address-filter.ts'

const ROUTER = '198.51.100.7'
const LAN = '/ip4/192.168.1.5/tcp/7946'
const FAR = '/ip4/203.0.113.9/tcp/7946'
const advertised = (seen: string | null): string[] =>
  advertisedAddresses([multiaddr(LAN)], observedIps(seen === null ? [] : [seen])).map(String)
const useful = (seen: string | null): string[] =>
  filterDiscoveredAddresses([LAN, FAR].map(multiaddr), seen, () => false)

describe('a machine behind a router', () => {
  it('publishes the router’s public IP instead of its own LAN address in the public DHT', () => {
    // Documentation addresses count as private, so the test needs public ones.
    expect(advertised('8.8.4.4')).toEqual(['/ip4/8.8.4.4/tcp/7946'])
    expect(
      filterDiscoveredAddresses([multiaddr(LAN), multiaddr('/ip4/8.8.8.8/tcp/1')], '8.8.4.4', () => false),
    ).toEqual(['/ip4/8.8.8.8/tcp/1'])
  })

  it('publishes its public IPv4 address even if it has many IPv6 addresses', () => {
    const own = Array.from({ length: 12 }, (_, day) => `/ip6/2600:1::${day + 1}/tcp/7946`)
    const all = advertisedAddresses([LAN, ...own].map(multiaddr), observedIps(['8.8.4.4'])).map(String)
    expect(all).toEqual([...own.slice(0, 7), '/ip4/8.8.4.4/tcp/7946'])
  })

  it('publishes its public IPv4 address even if it reached most DHT nodes over IPv6', () => {
    const own = [LAN, '/ip6/2600:1::5/tcp/7946'].map(multiaddr)
    const all = advertisedAddresses(own, observedIps(['2600:1::5', '8.8.4.4', '2600:1::5'])).map(String)
    expect(all).toEqual(['/ip4/8.8.4.4/tcp/7946', '/ip6/2600:1::5/tcp/7946'])
  })

  it('publishes no LAN address if it uses both a LAN rendezvous and the public DHT', () => {
    const outside = observedIps(['192.168.1.5', '192.168.1.5', '8.8.4.4'])
    expect(advertisedAddresses([multiaddr(LAN)], outside).map(String)).toEqual(['/ip4/8.8.4.4/tcp/7946'])
  })

  it('publishes and dials LAN addresses in a private DHT', () => {
    expect(advertised('10.0.0.1')).toEqual([LAN, '/ip4/10.0.0.1/tcp/7946'])
    expect(useful('10.0.0.1')).toEqual([LAN, FAR])
    expect(useful(ROUTER)).toEqual([LAN, FAR])
  })
})

it('an address from a DHT record is dialled only if it is an IP with a TCP port, and is not in a cluster-internal range', () => {
  const isInside = (ip: string): boolean => ip === '10.86.0.9'
  const written = [
    '/ip4/10.86.0.9/tcp/7946',
    '/ip4/10.0.0.9/udp/7946',
    '/dns4/example.org/tcp/7946',
    '/ip4/10.0.0.9/tcp/443/wss',
    `${LAN}/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8`,
    LAN,
  ]
  expect(filterDiscoveredAddresses(written.map(multiaddr), '10.0.0.1', isInside)).toEqual([LAN])
  const many = Array.from({ length: 1_000 }, (_, i) => multiaddr(`/ip4/10.0.0.9/tcp/${i + 1}`))
  expect(filterDiscoveredAddresses(many, '10.0.0.1', isInside)).toHaveLength(8)
})

it('a machine publishes no LAN address in a DHT until the DHT nodes have reported the machine’s external IP address', () => {
  expect(advertised(null)).toEqual([])
  expect(useful(null)).toEqual([])
})

describe('the DHT client', () => {
  const newId = async () => peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
  const dials = (gate: DhtConnectionGater, address: string): boolean =>
    !gate.denyDialMultiaddr(multiaddr(address))

  it('dials only its configured entry nodes until it knows whether the DHT is on the public internet', async () => {
    const [entryNode, stranger] = [await newId(), await newId()]
    const gate = new DhtConnectionGater([`/dns4/door.example/tcp/4001/p2p/${entryNode}`], () => false)
    expect([entryNode, stranger].map(gate.denyDialPeer)).toEqual([false, true])
    expect(dials(gate, `/dns4/door.example/tcp/4001/p2p/${entryNode}`)).toBe(true)
    gate.open('8.8.4.4')
    expect(gate.denyDialPeer(stranger)).toBe(false)
  })

  it('dials no private addresses in a public DHT, and never DNS names or cluster-internal addresses', () => {
    const addresses = ['/ip4/8.8.8.8/tcp/1', LAN, '/dns4/router.lan/tcp/80', '/ip4/10.86.0.9/tcp/7946']
    const dialled = (seen: string): string[] => {
      const gate = new DhtConnectionGater([], (ip) => ip === '10.86.0.9')
      gate.open(seen)
      return addresses.filter((address) => dials(gate, address))
    }
    expect(dialled('8.8.4.4')).toEqual(addresses.slice(0, 1))
    expect(dialled('10.0.0.1')).toEqual(addresses.slice(0, 2))
  })
})
