import { expect, it } from 'vitest'
import { parsePodRoutes } from '../../../../src/host/net/mesh/pod-routes.ts'

const TABLE = `Iface	Destination	Gateway 	Flags	RefCnt	Use	Metric	Mask		MTU	Window	IRTT
eth0	00000000	010200C0	0003	0	0	0	00000000	0	0	0
muster0	0000560A	00000000	0001	0	0	0	0000FFFF	0	0	0
muster0	00012A0A	0200560A	0003	0	0	0	00FFFFFF	0	0	0
muster0	0007A8C0	0200560A	0003	0	0	0	00FFFFFF	0	0	0
cni0	00022A0A	00000000	0001	0	0	0	00FFFFFF	0	0	0
muster0	00032A0A	0300560A	0003	0	0	0	00FFFFFF	0	0	0
`
const allowedIps = (table: string) => Object.fromEntries(parsePodRoutes(table, 'muster0', '10.86.0.0/16'))
const route = (destination: string, gateway: string, mask: string): string =>
  `muster0\t${destination}\t${gateway}\t0003\t0\t0\t0\t${mask}\t0\t0\t0\n`

it('pod CIDRs and other routed networks become allowed IPs of the WireGuard peer that is their gateway', () => {
  expect(allowedIps(TABLE)).toEqual({
    '10.86.0.2': ['10.42.1.0/24', '192.168.7.0/24'],
    '10.86.0.3': ['10.42.3.0/24'],
  })
})

it('muster adds a CIDR only to the first gateway’s WireGuard AllowedIPs if the routing table routes that CIDR through several peers', () => {
  const routes = ['0300560A', '0200560A'].map((gateway) => route('00012A0A', gateway, '00FFFFFF'))
  expect(allowedIps(routes.join(''))).toEqual({ '10.86.0.3': ['10.42.1.0/24'] })
})

it.each([
  ['a route to another peer’s address', route('0500560A', '0200560A', 'FFFFFFFF')],
  ['a route that covers the mesh CIDR', route('0000000A', '0200560A', '000000FF')],
  ['a default route', route('00000000', '0200560A', '00000000')],
  ['a route with a gateway outside the mesh', route('00012A0A', '010200C0', '00FFFFFF')],
  ['a malformed routing table line', 'muster0\tx\ty\n'],
])('when muster derives WireGuard’s AllowedIPs from the routing table, it ignores %s', (_, line) => {
  expect(allowedIps(line)).toEqual({})
})
