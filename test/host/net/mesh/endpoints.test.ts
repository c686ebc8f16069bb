import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it } from 'vitest'
import { buildAddressesEvent, PUNCHED_ENDPOINTS_MAX } from '../../../../src/host/net/mesh/endpoints.ts'

const event = (...addresses: string[]) => {
  const made = buildAddressesEvent(
    addresses.map((text) => multiaddr(text)),
    51_871,
  )
  if (made.kind !== 'addresses') throw new Error(made.kind)
  return made
}

describe('when announcing its addresses to peers, a machine', () => {
  it('lists one WireGuard endpoint per IP address, and writes IPv6 addresses in brackets', () => {
    const { endpoints } = event(
      '/ip4/192.0.2.1/tcp/7946',
      '/ip4/192.0.2.1/tcp/7947',
      '/ip6/2001:db8::1/tcp/7946',
    )
    expect(endpoints).toEqual(['192.0.2.1:51871', '[2001:db8::1]:51871'])
  })

  it('prefers IPv4 to IPv6 for its primary LAN address', () => {
    expect(event('/ip6/2001:db8::1/tcp/1', '/ip4/192.0.2.1/tcp/1').lanAddress).toBe('192.0.2.1')
    expect(event('/ip6/2001:db8::1/tcp/1').lanAddress).toBe('2001:db8::1')
    expect(event().lanAddress).toBeNull()
  })

  it('lists its LAN address before its address on a third-party VPN', () => {
    const on = (address: string) => [
      { address, netmask: '', family: 'IPv4' as const, mac: '', internal: false, cidr: null },
    ]
    const interfaces = { tailscale0: on('100.64.0.7'), docker0: on('172.17.0.1'), eth0: on('192.0.2.1') }
    const made = buildAddressesEvent(
      ['172.17.0.1', '100.64.0.7', '192.0.2.1'].map((ip) => multiaddr(`/ip4/${ip}/tcp/7946`)),
      51_871,
      ['203.0.113.9:40000'],
      interfaces,
    )
    expect(made).toMatchObject({
      lanAddress: '192.0.2.1',
      // The order matters, because hole punching tries only the first few endpoints.
      endpoints: ['192.0.2.1:51871', '203.0.113.9:40000', '100.64.0.7:51871', '172.17.0.1:51871'],
    })
  })

  it('puts its public endpoint among the first few, which hole punching tries, even if the machine has 20 other addresses', () => {
    const addresses = Array.from({ length: 20 }, (_, i) => multiaddr(`/ip6/2001:db8::${i + 1}/tcp/7946`))
    const made = buildAddressesEvent(addresses, 51_871, ['203.0.113.9:40000'])
    const endpoints = made.kind === 'addresses' ? made.endpoints : []
    expect(endpoints).toHaveLength(16)
    expect(endpoints.slice(0, PUNCHED_ENDPOINTS_MAX)).toContain('203.0.113.9:40000')
    expect(new Set(endpoints).size).toBe(16)
  })

  it('uses VirtualBox’s NAT address 10.0.2.15 as its primary LAN address only if there is no other address', () => {
    expect(event('/ip4/10.0.2.15/tcp/7946', '/ip4/192.168.56.11/tcp/7946').lanAddress).toBe('192.168.56.11')
    expect(event('/ip4/10.0.2.15/tcp/7946').lanAddress).toBe('10.0.2.15')
  })

  it('lists at most 32 libp2p addresses and 16 WireGuard endpoints', () => {
    const { addresses, endpoints } = event(
      ...Array.from({ length: 100 }, (_, i) => `/ip4/192.0.2.${i}/tcp/7946`),
    )
    expect(addresses).toHaveLength(32)
    expect(endpoints).toHaveLength(16)
  })
})
