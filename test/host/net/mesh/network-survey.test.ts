import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { serviceRoutes } from '../../../../src/host/net/mesh/kernel-routes.ts'
import {
  conflictingRoute,
  hasAddress,
  type IpLink,
  type IpRoute,
  linkChange,
  meshMtu,
  overlappingRoute,
  parseSurvey,
} from '../../../../src/host/net/mesh/network-survey.ts'

const CIDR = '10.86.0.0/16'
const route = (dst: string, dev = 'eth0'): IpRoute => ({ dst, dev })
const link = (ifname: string, mtu: number, ...addresses: [string, number][]): IpLink => ({
  ifname,
  mtu,
  flags: ['UP'],
  addr_info: addresses.map(([local, prefixlen]) => ({ family: 'inet', local, prefixlen })),
})

describe('the check for routes that overlap the mesh CIDR (10.86.0.0/16 by default)', () => {
  it.each([['10.86.0.0/16'], ['10.86.3.0/24'], ['10.86.3.4'], ['10.0.0.0/8'], ['10.86.0.0/15']])(
    'finds a conflict with a route whose destination is %j',
    (dst) => {
      expect(overlappingRoute(CIDR, [route('default'), route(dst)], 'muster0')).toEqual(route(dst))
    },
  )

  it.each([
    ['default'],
    ['0.0.0.0/0'],
    ['10.87.0.0/16'],
    ['10.85.255.0/24'],
    ['192.168.0.0/16'],
    ['10.87.0.0'],
  ])('finds no conflict with a route whose destination is %j', (dst) => {
    expect(overlappingRoute(CIDR, [route(dst)], 'muster0')).toBeNull()
  })

  it('ignores a route through the mesh interface', () => {
    expect(overlappingRoute(CIDR, [route('10.86.0.0/16', 'muster0')], 'muster0')).toBeNull()
  })

  it('reports an overlapping route that has several next hops', () => {
    const several = { dst: '10.86.1.0/24', nexthops: [{ dev: 'eth0' }, { dev: 'eth1' }] }
    expect(overlappingRoute(CIDR, [several], 'muster0')).toEqual(several)
  })

  it('ignores a 10.0.0.0/8 route through a gateway', () => {
    const by = (dst: string) => ({ ...route(dst), gateway: '192.168.1.1' })
    expect(overlappingRoute(CIDR, [by('10.0.0.0/8')], 'muster0')).toBeNull()
    expect(overlappingRoute(CIDR, [by('10.86.0.0/16')], 'muster0')).toEqual(by('10.86.0.0/16'))
  })

  it('detects overlaps correctly for random pairs of mesh CIDR and route', () => {
    const prefix = fc.tuple(fc.integer({ min: 0, max: 255 }), fc.integer({ min: 9, max: 24 }))
    const bits = (second: number, length: number) =>
      [10, second, 0, 0]
        .map((byte) => byte.toString(2).padStart(8, '0'))
        .join('')
        .slice(0, length)
    fc.assert(
      fc.property(prefix, prefix, ([a, aLength], [b, bLength]) => {
        const [x, y] = [bits(a, aLength), bits(b, bLength)]
        const found = overlappingRoute(`10.${a}.0.0/${aLength}`, [route(`10.${b}.0.0/${bLength}`)], 'muster0')
        expect(found !== null).toBe(x.startsWith(y) || y.startsWith(x))
      }),
    )
  })
})

describe('an existing cluster member', () => {
  const lan = (address: string) => ({
    links: [link('eth0', 1_500, [address, 8])],
    routes: [route('10.0.0.0/8')],
  })

  it('reports no route conflict if its LAN subnet contains the whole mesh CIDR', () => {
    expect(conflictingRoute(CIDR, lan('10.3.4.5'), 'muster0')).toBeNull()
  })

  it('reports no route conflict if kube-proxy’s interface kube-ipvs0 has an address inside the mesh CIDR', () => {
    const links = [link('kube-ipvs0', 1_500, ['10.86.0.2', 32])]
    expect(conflictingRoute(CIDR, { links, routes: [] }, 'muster0')).toBeNull()
  })

  it('reports a route conflict if its LAN address or a smaller routed subnet lies inside the mesh CIDR', () => {
    expect(conflictingRoute(CIDR, lan('10.86.4.5'), 'muster0')).toEqual(route('10.86.4.5'))
    const taken = { links: [], routes: [route('10.86.3.0/24')] }
    expect(conflictingRoute(CIDR, taken, 'muster0')).toEqual(route('10.86.3.0/24'))
  })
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
    expect(linkChange('muster0', null, '10.86.0.1', CIDR, 1_420)).toEqual([
      'link set dev muster0 mtu 1420 up',
      'address add 10.86.0.1/16 dev muster0',
    ])
  })

  it('is not changed if it is already correct', () => {
    const right = link('muster0', 1_420, ['10.86.0.1', 16])
    expect(hasAddress(right, '10.86.0.1', CIDR)).toBe(true)
    expect(linkChange('muster0', right, '10.86.0.1', CIDR, 1_420)).toEqual([])
  })

  it('has all IP addresses except the machine’s mesh address removed by muster', () => {
    const wrong = link('muster0', 1_420, ['10.86.0.1', 32], ['10.86.0.9', 16])
    expect(linkChange('muster0', wrong, '10.86.0.1', CIDR, 1_420)).toEqual([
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
    expect(parseSurvey(`${links}\n${routes}\n`)).toEqual({
      links: [{ ifname: 'lo', mtu: 65_536, flags: ['UP'], addr_info: [] }],
      routes: [{ type: 'unicast', dst: 'default', gateway: '192.0.2.1', dev: 'eth0' }],
    })
    expect(parseSurvey(links)?.routes).toEqual([])
  })

  it('returns null for invalid input and never throws', () => {
    fc.assert(fc.property(fc.oneof(fc.string(), fc.json()), (text) => void parseSurvey(text)))
    expect(parseSurvey('')).toBeNull()
    expect(parseSurvey('{"not":"a list"}')).toBeNull()
  })
})
