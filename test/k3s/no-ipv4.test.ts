import { expect, it } from 'vitest'
import { startAll } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'

it.each([
  ['only IPv6 addresses', 'fd77::'],
  ['IPv4 link-local addresses', '169.254.7.'],
])('three machines with %s form one k3s cluster', async (_, network) => {
  const cluster = await createK3sCluster({ name: 'k3s-bare', hosts: 3 })
  try {
    for (const host of cluster.lab.hosts) {
      const address = `${network}${host.index}/${network.includes(':') ? '64 nodad' : '16'}`
      const done = await host.exec([
        'sh',
        '-ec',
        `ip -4 addr flush dev eth0; ip addr add dev eth0 ${address}`,
      ])
      expect(done.exitCode, done.stderr).toBe(0)
    }
    await startAll(cluster.lab.hosts)
    await expectOneCluster(cluster, cluster.lab.hosts, 3)
    for (const host of cluster.lab.hosts)
      expect((await host.exec(['ip', 'route', 'get', '10.43.0.1'])).stdout).toContain('dev muster0')
  } finally {
    await cluster.lab.destroy()
  }
})
