import { afterAll, describe, expect, it, vi } from 'vitest'
import { withAllAddresses } from '../../../../../src/host/net/p2p/discovery/mdns.ts'
import { multicastInterfaces } from '../../../../../src/host/net/p2p/discovery/mdns-interfaces.ts'
import { multicastProblem } from '../../../../../src/host/net/p2p/discovery/mdns-problems.ts'
import { type AgentHost, makeAgents } from '../agents.ts'

const agents = makeAgents()
/** A generous timeout. It is not a performance requirement. */
const SOON = { timeout: 120_000, interval: 50 }
afterAll(() => agents.end())

async function untilConnected([one, other]: readonly [AgentHost, AgentHost]): Promise<void> {
  await Promise.all([one.agent.start(), other.agent.start()])
  await vi.waitFor(() => expect(one.agent.connected()).toEqual([other.agent.id()]), SOON)
}

it('machines with only public addresses find each other through mDNS', async () => {
  // Use a real public range, because libp2p treats documentation ranges as private. No traffic leaves the switch.
  const host = () => agents.host({ network: '44.0.0', token: 11 })
  await untilConnected([await host(), await host()])
})

it('machines without DHCP find each other through mDNS on link-local addresses', async () => {
  const host = () => agents.host({ network: '169.254.7', token: 14 })
  await untilConnected([await host(), await host()])
})

describe('a machine with IPv6 only', () => {
  const withIpv6 = async (token: number): Promise<AgentHost> => {
    const host = await agents.host({ token, listen: ['0.0.0.0:7946', '[::]:7946'] })
    host.exec(`ip address add fd78::${host.ip.split('.').at(-1)}/64 dev eth0 nodad`)
    return host
  }
  const withIpv6Only = async (token: number): Promise<AgentHost> => {
    const host = await withIpv6(token)
    host.exec('ip -4 address flush dev eth0')
    return host
  }

  it('finds another IPv6-only machine through mDNS', async () => {
    await untilConnected([await withIpv6Only(15), await withIpv6Only(15)])
  })

  it('finds a dual-stack machine through mDNS', async () => {
    await untilConnected([await withIpv6Only(16), await withIpv6(16)])
  })
})

it('machines find each other on a LAN without a route for multicast', async () => {
  const host = () => agents.host({ hasRoute: false, token: 12 })
  const [routeless, elsewhere] = [await host(), await host()]
  elsewhere.exec('ip link add uplink type veth peer name provider')
  elsewhere.exec('ip address add 10.99.0.1/24 dev uplink')
  elsewhere.exec('ip link set provider up')
  elsewhere.exec('ip link set uplink up')
  elsewhere.exec('ip route add default dev uplink')
  await untilConnected([routeless, elsewhere])
})

it('mDNS discovers a machine that receives no multicast packets', async () => {
  const deaf = await agents.host({ token: 13 })
  deaf.exec(`nft 'add table ip t; add chain ip t c { type filter hook input priority 0; }'`)
  deaf.exec(`nft 'add rule ip t c ip daddr 224.0.0.0/4 drop'`)
  await untilConnected([deaf, await agents.host({ token: 13 })])
})

it('an mDNS response with many addresses fits in one datagram and has no duplicates', () => {
  const named = { name: '_lab._udp.local', type: 'PTR', data: 'peer._lab._udp.local' } as const
  const own = Array.from({ length: 50 }, (_, i) => `/ip4/44.0.0.${i}/tcp/7946/p2p/${'x'.repeat(52)}`)
  const known = { name: named.data, type: 'TXT', data: `dnsaddr=${own[0]}` } as const
  const texts = withAllAddresses([named, known], own).map(({ data }) => data)
  expect(new Set(texts).size).toBe(texts.length)
  expect(texts).toContain(`dnsaddr=${own[1]}`)
  expect(texts.join('').length).toBeLessThan(1_400)
})

const on = (address: string, internal = false) => ({
  ...{ address, internal, cidr: `${address}/24`, netmask: '255.255.255.0', mac: '02:00:00:00:00:01' },
  ...(address.includes(':') ? { family: 'IPv6' as const, scopeid: 0 } : { family: 'IPv4' as const }),
})

it('mDNS queries go out once per LAN interface, and not to containers, pods or the mesh', () => {
  const interfaces = {
    lo: [on('127.0.0.1', true), on('::1', true)],
    eth0: [on('192.168.78.1'), on('192.168.78.2'), on('fe80::1')],
    wlan0: [on('192.168.79.1')],
    eth1: [on('fd78::1'), on('fe80::2')],
    docker0: [on('172.17.0.1')],
    vnet0: [on('fe80::3')],
    cni0: [on('10.42.0.1'), on('fe80::4')],
    muster0: [on('10.77.0.1'), on('fe80::5')],
  }
  expect(multicastInterfaces((ip) => ip === '10.77.0.1', interfaces)).toEqual({
    ipv4Addresses: ['192.168.78.1', '192.168.79.1'],
    ipv6Only: ['eth1'],
    allIpv6: ['eth0', 'eth1'],
  })
})

it.each([
  [
    'network.no-interface on a machine without a network cable',
    { lo: [on('127.0.0.1', true)], vnet0: [on('fe80::1')] },
    'network.no-interface',
  ],
  [
    'network.no-interface on a machine with only the mesh interface',
    { muster0: [on('10.86.0.1')] },
    'network.no-interface',
  ],
  ['network.no-address if DHCP has assigned no address', { eth0: [on('fe80::1')] }, 'network.no-address'],
  [
    'no problem on a machine with a link-local IPv4 address',
    { eth0: [on('169.254.7.1'), on('fe80::1')] },
    undefined,
  ],
  ['no problem on an IPv6-only machine', { eth0: [on('fd78::1'), on('fe80::1')] }, undefined],
])('the check whether mDNS discovery can work reports %s', (_, interfaces, code) => {
  expect(multicastProblem(['192.168.78.1'], interfaces)?.code).toBe(code)
})
