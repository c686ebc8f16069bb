import { expect, it } from 'vitest'
import { createSites } from '../../lab/machines/sites.ts'
import { pathBetween } from '../../lab/machines/view.ts'
import { createCluster, expectServes, genesisOf, startAll, untilReady, untilView } from './cluster.ts'

it('three sites with high latency and 10% packet loss form a cluster with a working datastore', async ({
  onTestFinished,
}) => {
  // Each path crosses two routers, and each router drops 5%.
  const uplink = { nat: 'port-restricted', delayMs: 40, lossPercent: 5 } as const
  const sites = await createSites([
    { nat: null, machines: [1] },
    { ...uplink, machines: [2] },
    { ...uplink, machines: [3] },
    { ...uplink, machines: [4] },
  ])
  const discovery = { peers: [sites.addressOf(1)] }
  const cluster = await createCluster({
    ...{ name: 'lossy', hosts: 4, topology: sites, discovery },
    distribution: 'etcd',
  })
  onTestFinished(() => cluster.lab.destroy())
  await startAll(cluster.lab.hosts)
  const view = await untilReady(cluster.lab.hosts)
  genesisOf(view)
  await expectServes(cluster.lab.hosts, view, 'heard')
  const met = await untilView(
    cluster.lab.hosts,
    'the sites have a direct path with a measured latency',
    (now) => (pathBetween(now, 2, 3)?.rttMs ?? 0) > 0 && pathBetween(now, 2, 3)?.path === 'direct',
  )
  expect(pathBetween(met, 2, 3)?.rttMs).toBeGreaterThan(120)
})
