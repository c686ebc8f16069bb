import { multiaddr } from '@multiformats/multiaddr'
import { expect, it } from 'vitest'
import { watchNetworkProblems } from '../../../../src/host/net/p2p/network-problems.ts'
import { eventually } from '../../../eventually.ts'

it('a machine announces its addresses to peers again when its host name or network interface name changes', async () => {
  let labels = ['localhost', 'eth0']
  let [reported, renewed] = [0, 0]
  const problems = watchNetworkProblems({
    addresses: () => [multiaddr('/ip4/192.0.2.1/tcp/7946')],
    labels: () => labels,
    multicast: {
      begin: async () => undefined,
      renew: async () => void renewed++,
      retag: async () => undefined,
      error: () => null,
      end: async () => undefined,
    },
    redial: { failingAddresses: () => [] },
    cluster: { isMember: () => false, areAllConnected: () => false, isSitePublicIp: () => false },
    onAddresses: () => void reported++,
    onMoved: () => undefined,
  })
  const changes = [labels, labels, ['rack-1', 'eth0'], ['rack-1', 'br0']]
  for (const each of changes) {
    labels = each
    problems.refresh()
  }
  await eventually(() => expect([reported, renewed]).toEqual([3, 2]))
  problems.stop()
})
