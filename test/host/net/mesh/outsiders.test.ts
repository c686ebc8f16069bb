import type { NetworkInterfaceInfo } from 'node:os'
import { expect, it } from 'vitest'
import { isOutsider } from '../../../../src/host/net/mesh/outsiders.ts'
import { isInCidr } from '../../../../src/host/net/p2p/addresses/addresses.ts'

const NO_MAC = '00:00:00:00:00:00'
const entry = (address: string, netmask: string, mac = NO_MAC): NetworkInterfaceInfo[] => [
  { address, netmask, mac, family: 'IPv4', internal: false, cidr: null },
]
const INTERFACES = {
  eth0: entry('192.168.1.5', '255.255.255.0', '52:54:00:00:00:05'),
  muster0: entry('10.86.0.1', '255.255.0.0'),
  tailscale0: entry('100.64.0.5', '255.255.255.255'),
}

const hex = (address: string): string => Buffer.from(address.split('.').map(Number).reverse()).toString('hex')
const route = (device: string, network: string, mask: string): string =>
  [device, hex(network), hex('0.0.0.0'), '0001', 0, 0, 0, hex(mask)].join('\t')
const ROUTES = [
  'Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask',
  route('eth0', '0.0.0.0', '0.0.0.0'),
  route('cni0', '10.42.0.0', '255.255.255.0'),
  route('tun-0a560002', '10.42.1.0', '255.255.255.0'),
  route('cali12ab', '10.200.0.7', '255.255.255.255'),
  route('muster0', '10.86.0.0', '255.255.0.0'),
  route('eth0', '10.86.9.0', '255.255.255.0'),
  route('docker0', '172.17.0.0', '255.255.0.0'),
  route('eth0', '192.168.1.0', '255.255.255.0'),
].join('\n')

const isRefused = (remoteAddress: string, localAddress = '10.86.0.1'): boolean =>
  isOutsider({ localAddress, remoteAddress }, INTERFACES, ROUTES, (ip) => isInCidr(ip, '10.42.0.0/16'))

it.each([
  ['another member', '10.86.0.2'],
  ['the machine itself, from its LAN address', '192.168.1.5'],
  ['a local pod', '10.42.0.9'],
  ['a pod behind a tunnel of kube-router', '10.42.1.9'],
  ['a pod of a network plugin with its own range', '10.200.0.7'],
  ['a Docker container', '172.17.0.2'],
])('the mesh address accepts %s', (_, client) => {
  expect(isRefused(client)).toBe(false)
})

it.each([
  ['a computer in the LAN', '192.168.1.77'],
  ['a computer behind the gateway', '198.51.100.7'],
  ['an unassigned pod address, whose replies go to the gateway', '10.42.200.9'],
  ['an address of the mesh range that is routed to the LAN', '10.86.9.9'],
  ['a client that has already disconnected', ''],
])('the mesh address refuses %s', (_, client) => {
  expect(isRefused(client)).toBe(true)
})

it('the address of an interface that is down refuses the LAN', () => {
  expect(isRefused('192.168.1.77', '10.87.0.1')).toBe(true)
})

it.each([
  ['LAN', '192.168.1.5', '198.51.100.7'],
  ['Tailscale', '100.64.0.5', '100.64.0.6'],
])('a %s address, which machines use without the mesh, accepts any client', (_, server, client) => {
  expect(isRefused(client, server)).toBe(false)
})
