import type { NetworkInterfaceInfo } from 'node:os'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it } from 'vitest'
import { buildAddressesEvent } from '../../../../../src/host/net/mesh/endpoints.ts'
import { interfaceMetrics } from '../../../../../src/host/net/mesh/pod-routes.ts'
import {
  betterEndpoints,
  type Lan,
  rankedInterfaces,
  readLans,
} from '../../../../../src/host/net/mesh/preferred-path/lans.ts'

const on = (address: string): NetworkInterfaceInfo[] => [
  { address, netmask: '', family: 'IPv4', mac: '', internal: false, cidr: `${address}/24` },
]
const INTERFACES = { radio: on('10.0.2.1'), docker0: on('172.17.0.1'), cable: on('10.0.1.1') }
const defaultRoute = (name: string, metric: number): string =>
  `${name} 00000000 FE01000A 0003 0 0 ${metric} 00000000`
const subnetRoute = (name: string, metric: number): string =>
  `${name} 0001000A 00000000 0001 0 0 ${metric} 00FFFFFF`

describe('the ranking of LAN interfaces', () => {
  it.each([
    [
      'follows the default routes',
      [defaultRoute('cable', 0), defaultRoute('radio', 600)],
      ['cable', 'radio'],
    ],
    [
      'uses the subnet’s metric if there is no gateway',
      [defaultRoute('radio', 600), subnetRoute('cable', 100)],
      ['cable', 'radio'],
    ],
    [
      'leaves an interface without a metric in place',
      [defaultRoute('radio', 600), subnetRoute('cable', 0)],
      ['radio', 'cable'],
    ],
  ])('%s', (_, routes, expected) => {
    expect(rankedInterfaces(INTERFACES, interfaceMetrics(routes.join('\n')))).toEqual(expected)
  })

  it('puts an interface last if `listen` excludes it', () => {
    expect(readLans(['10.0.1.1'], INTERFACES)).toMatchObject([
      { name: 'cable', isListening: true },
      { name: 'radio', isListening: false },
    ])
  })

  it('orders the advertised endpoints, but does not change the LAN address', () => {
    const addresses = ['10.0.2.1', '10.0.1.1'].map((ip) => multiaddr(`/ip4/${ip}/tcp/7946`))
    expect(buildAddressesEvent(addresses, 1, [], INTERFACES, ['cable', 'radio'])).toMatchObject({
      endpoints: ['10.0.1.1:1', '10.0.2.1:1'],
      lanAddress: '10.0.2.1',
    })
  })
})

const WIRED: Lan = { name: 'cable', cidrs: ['10.0.1.1/24', 'fd01::1/64'], isListening: true }
const WIRELESS: Lan = { name: 'radio', cidrs: ['10.0.2.1/24'], isListening: true }
const CABLE = '10.0.1.2:1'
const CABLE_IPV6 = '[fd01::2]:1'
const RADIO = '10.0.2.2:1'
const BRIDGED_RADIO = '10.0.1.3:1'

it.each([
  ['both machines prefer it', RADIO, [CABLE, RADIO], [WIRED, WIRELESS]],
  ['the peer’s Wi-Fi is in the same subnet', BRIDGED_RADIO, [CABLE, BRIDGED_RADIO], [WIRED]],
  ['the peer no longer listens on Wi-Fi', BRIDGED_RADIO, [CABLE], [WIRED]],
  [
    'this machine no longer listens on Wi-Fi',
    RADIO,
    [RADIO, CABLE],
    [WIRED, { ...WIRELESS, isListening: false }],
  ],
])('a peer’s wired endpoint is better if %s', (_, used, candidates, lans) => {
  expect(betterEndpoints(used, candidates, lans)).toEqual([CABLE])
})

it.each([
  ['only this machine prefers another network', RADIO, [RADIO, CABLE], [WIRED, WIRELESS]],
  ['only the peer prefers another network', RADIO, [CABLE, RADIO], [WIRELESS, WIRED]],
  ['this machine is not on the peer’s best network', RADIO, [CABLE, RADIO], [WIRELESS]],
  ['the peer has one interface with both IP versions', CABLE_IPV6, [CABLE, CABLE_IPV6], [WIRED]],
  ['the peer is at another site with the same subnet', '203.0.113.9:1', [CABLE, '203.0.113.9:1'], [WIRED]],
])('no endpoint is probed if %s', (_, used, candidates, lans) => {
  expect(betterEndpoints(used, candidates, lans)).toEqual([])
})
