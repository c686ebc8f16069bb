import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { serviceRoutes } from '../../../../src/host/net/mesh/kernel-routes.ts'
import {
  buildLinkChanges,
  hasAddress,
  type IpLink,
  type IpRoute,
  meshMtu,
  parseNetworkScan,
} from '../../../../src/host/net/mesh/network-scan.ts'

const CIDR = '10.86.0.0/16'
const route = (dst: string, dev = 'eth0'): IpRoute => ({ dst, dev })
const link = (ifname: string, mtu: number, ...addresses: [string, number][]): IpLink => ({
  ifname,
  mtu,
  flags: ['UP'],
  addr_info: addresses.map(([local, prefixlen]) => ({ family: 'inet', local, prefixlen })),
})

describe('the mesh MTU', () => {
  const links = [link('eth0', 1_500), link('ppp0', 1_400), link('jumbo', 9_000), link('muster0', 1_420)]
  const routes = [route('default', 'ppp0'), route('192.168.0.0/16', 'eth0'), route('10.9.0.0/16', 'jumbo')]
  const mtu = (...endpoints: string[]) => meshMtu(endpoints, { links, routes }, 'muster0')

  it('defaults to 1420, which is also the value on Ethernet and the maximum', () => {
    expect(mtu()).toBe(1_420)
    expect(mtu('192.168.1.1:51871')).toBe(1_420)
    expect(mtu('10.9.1.1:51871')).toBe(1_420)
  })

  it('is the smallest link MTU minus 60 for IPv4 or 80 for IPv6', () => {
    expect(mtu('192.168.1.1:51871', '198.51.100.1:51871')).toBe(1_340)
    expect(mtu('[2001:db8::1]:51871')).toBe(1_320)
  })

  it('is not lowered by the smaller MTU of the flannel interface', () => {
    const pods = {
      links: [...links, link('flannel.1', 1_370)],
      routes: [route('default', 'eth0'), route('10.42.0.0/16', 'flannel.1')],
    }
    expect(meshMtu(['192.168.1.1:51871', '10.42.2.0:51871'], pods, 'muster0')).toBe(1_420)
  })

  it('is never below the IPv6 minimum of 1280', () => {
    const tiny = { links: [link('eth0', 600)], routes: [route('default')] }
    expect(meshMtu(['198.51.100.1:51871'], tiny, 'muster0')).toBe(1_280)
  })
})

describe('the mesh interface', () => {
  it('is brought up with its address and MTU when it is new', () => {
    expect(buildLinkChanges('muster0', null, '10.86.0.1', CIDR, 1_420)).toEqual([
      'link set dev muster0 mtu 1420 up',
      'address add 10.86.0.1/16 dev muster0',
    ])
  })

  it('is not changed if it is already correct', () => {
    const right = link('muster0', 1_420, ['10.86.0.1', 16])
    expect(hasAddress(right, '10.86.0.1', CIDR)).toBe(true)
    expect(buildLinkChanges('muster0', right, '10.86.0.1', CIDR, 1_420)).toEqual([])
  })

  it('has all IP addresses except the machine’s mesh address removed by muster', () => {
    const wrong = link('muster0', 1_420, ['10.86.0.1', 32], ['10.86.0.9', 16])
    expect(buildLinkChanges('muster0', wrong, '10.86.0.1', CIDR, 1_420)).toEqual([
      'address delete 10.86.0.1/32 dev muster0',
      'address delete 10.86.0.9/16 dev muster0',
      'address add 10.86.0.1/16 dev muster0',
    ])
  })
})

it('the Service CIDR gets a lowest-priority route through the mesh interface', () => {
  const line = 'route replace 10.43.0.0/16 dev muster0 table 253 protocol kernel\n'
  expect(serviceRoutes('muster0', ['10.43.0.0/16', 'fd00:43::/112'])).toBe(line)
  expect(serviceRoutes('muster0', ['10.43.0.1/16'])).toBe(line)
  expect(serviceRoutes('muster0', [])).toBe('')
})

describe('the parser of the host’s interfaces and routes', () => {
  it('parses the JSON output of ip, and skips empty entries', () => {
    const links = '[{"ifname":"lo","mtu":65536,"flags":["UP"],"addr_info":[]},{}]'
    const routes = '[{"type":"unicast","dst":"default","gateway":"192.0.2.1","dev":"eth0"}]'
    expect(parseNetworkScan(`${links}\n${routes}\n`)).toEqual({
      links: [{ ifname: 'lo', mtu: 65_536, flags: ['UP'], addr_info: [] }],
      routes: [{ type: 'unicast', dst: 'default', gateway: '192.0.2.1', dev: 'eth0' }],
    })
    expect(parseNetworkScan(links)?.routes).toEqual([])
  })

  it('returns null for invalid input and never throws', async () => {
    await fc.assert(fc.property(fc.oneof(fc.string(), fc.json()), (text) => void parseNetworkScan(text)))
    expect(parseNetworkScan('')).toBeNull()
    expect(parseNetworkScan('{"not":"a list"}')).toBeNull()
  })
})
