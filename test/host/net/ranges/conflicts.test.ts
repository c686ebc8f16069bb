import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { IpRoute } from '../../../../src/host/net/mesh/network-scan.ts'
import {
  type AddressUse,
  type ClusterRange,
  findConflicts,
} from '../../../../src/host/net/ranges/conflicts.ts'
import { connectedHosts, resolveHosts, systemHosts } from '../../../../src/host/net/ranges/known-hosts.ts'
import { localNetworks } from '../../../../src/host/net/ranges/local-networks.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'

const RANGES: ClusterRange[] = [
  { purpose: 'mesh', cidr: '10.86.0.0/16' },
  { purpose: 'pod', cidr: '10.42.0.0/16' },
  { purpose: 'service', cidr: '10.43.0.0/16' },
  { purpose: 'service', cidr: 'nonsense' },
]
const root = useEmptyDirectory()

const lookUp = (name: string): Promise<string[]> =>
  name === 'intranet.test' ? Promise.resolve(['10.86.9.9']) : Promise.reject(new Error('unknown name'))

const verdict = (uses: readonly AddressUse[], cluster: 'new' | 'formed' = 'new'): string =>
  findConflicts(RANGES, uses, cluster)
    .map(({ range, breaksConnectivity: cutsOff }) => `${range.purpose} ${cutsOff ? 'error' : 'warning'}`)
    .join(', ') || 'no conflict'

it.each<[IpRoute, string]>([
  [{ dst: '10.86.0.0/16', gateway: '192.168.1.1' }, 'mesh error'],
  [{ dst: '10.86.3.4', dev: 'eth0' }, 'mesh error'],
  [{ dst: '10.86.1.0/24', nexthops: [{ dev: 'eth0' }, { dev: 'eth1' }] }, 'mesh error'],
  [{ dst: '10.86.3.0/24', dev: 'tailscale0', table: '52' }, 'mesh warning'],
  [{ dst: '10.42.0.0/24', gateway: '192.168.1.1' }, 'pod warning'],
  [{ dst: '10.43.0.0/16', gateway: '192.168.1.1' }, 'service warning'],
  [{ dst: 'default', gateway: '10.42.0.1' }, 'pod error'],
  [{ dst: 'default', gateway: '192.168.1.1' }, 'no conflict'],
  [{ dst: '10.0.0.0/8', gateway: '192.168.1.1' }, 'no conflict'],
  [{ dst: '0.0.0.0/1', dev: 'tun0' }, 'no conflict'],
  [{ dst: '10.85.255.0/24' }, 'no conflict'],
  [{ dst: '10.87.0.0' }, 'no conflict'],
  [{ dst: '10.86.0.0/16', dev: 'muster0' }, 'no conflict'],
  [{ dst: '10.42.1.0/24', dev: 'flannel.1' }, 'no conflict'],
])('the route %j gives: %s', (route, expected) => {
  expect(verdict(localNetworks([route], 'muster0', {}))).toBe(expected)
})

it.each([
  ['eth0', '10.42.3.1/24', 'pod error', 'pod error'],
  ['eth0', '10.3.4.5/8', 'mesh error, pod error, service error', 'no conflict'],
  ['eth0', '10.86.4.5/15', 'mesh error', 'mesh error'],
  ['docker0', '10.43.0.1/24', 'service warning', 'service warning'],
  ['kube-ipvs0', '10.86.0.2/32', 'no conflict', 'no conflict'],
])('%s with the address %s gives "%s" in a new cluster, and "%s" later', (device, cidr, before, after) => {
  const info = {
    family: 'IPv4',
    address: cidr.split('/')[0] ?? '',
    cidr,
    netmask: '',
    mac: '',
    internal: false,
  } as const
  const uses = localNetworks([], 'muster0', { [device]: [info] })
  expect([verdict(uses), verdict(uses, 'formed')]).toEqual([before, after])
})

it.each([
  ['etc/resolv.conf', 'nameserver 127.0.0.53\r\nnameserver 10.86.20.53\r\n', 'mesh error'],
  ['etc/resolv.conf', 'nameserver 192.168.1.1\nnameserver 10.86.20.53', 'mesh warning'],
  ['etc/resolv.conf', '# nameserver 10.86.20.53', 'no conflict'],
  ['run/systemd/resolve/resolv.conf', 'nameserver 10.43.0.10', 'service error'],
  ['etc/systemd/timesyncd.conf.d/site.conf', '[Time]\nNTP=time.test 10.86.1.1', 'mesh warning'],
  ['etc/chrony/chrony.conf', 'server 10.42.1.1 iburst\nallow 10.86.1.1', 'pod warning'],
  ['etc/fstab', '10.86.1.1:/srv /a nfs\n//10.42.1.1/share /b cifs', 'mesh warning, pod warning'],
  ['etc/chrony/conf.d/site.conf', 'server intranet.test iburst', 'mesh warning'],
  ['etc/chrony/chrony.conf', 'pool 10.43.1.1\npool intranet.test\n#server 10.86.1.1', 'service warning'],
  ['etc/fstab', 'intranet.test:/srv /a nfs\nUUID=1 / ext4\n#10.42.1.1:/srv /b nfs', 'mesh warning'],
  [
    'proc/self/mountinfo',
    '1 1 0:1 / /a rw - nfs4 nas:/a rw,clientaddr=10.42.1.1,addr=10.86.1.1',
    'mesh warning',
  ],
  [
    'etc/rancher/k3s/registries.yaml',
    'mirrors:\n  docker.io:\n    endpoint: ["http://10.42.1.1:5000"] # http://10.86.1.1',
    'pod warning',
  ],
  ['etc/hosts', '10.42.1.1 printer\n10.86.0.2 rack-2.shop.muster # muster0', 'pod warning'],
])('/%s with the text %j gives: %s', async (file, text, expected) => {
  putFile(join(root, file), text)
  expect(verdict(await resolveHosts(systemHosts(root), lookUp))).toBe(expected)
})

it('an established connection counts as a use of its remote address', async () => {
  const lines = [
    '  sl  local_address rem_address   st tx_queue rx_queue',
    '   0: 01012A0A:0016 00000000:0000 0A 00000000:00000000',
    '   1: 01012A0A:0016 0705560A:D431 01 00000000:00000000',
    '   2: 0201A8C0:0016 07052B0A:D432 06 00000000:00000000',
  ]
  putFile(join(root, 'proc/net/tcp'), lines.join('\n'))
  expect(await resolveHosts(connectedHosts(root))).toEqual([
    { kind: 'optional', role: 'connected host', cidr: '10.86.5.7/32' },
  ])
})
