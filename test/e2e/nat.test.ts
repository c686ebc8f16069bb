import { expect, it } from 'vitest'
import { createSites } from '../../lab/machines/sites.ts'
import { isFormed } from '../../lab/machines/view.ts'
import { createCluster, genesisOf, startAll, untilReady, untilView } from './cluster.ts'

it('a machine with a public IP address and two machines behind separate NATs form a cluster if only the public address is configured as a peer', async (test) => {
  const sites = await createSites([
    { nat: null, machines: [1] },
    // Only the first machine can observe the public WireGuard ports of the others.
    { nat: 'port-changing', machines: [2] },
    { nat: 'port-changing', machines: [3] },
  ])
  const { lab, host } = await createCluster({
    name: 'nat',
    hosts: 3,
    topology: sites,
    discovery: { peers: [sites.addressOf(1)] },
  })
  test.onTestFinished(() => lab.destroy())
  expect(host(2).address).toBe(host(3).address)
  await startAll(lab.hosts)
  const formed = await untilView(lab.hosts, 'one cluster', (view) => isFormed(view, 3))
  genesisOf(formed)
  await untilReady(lab.hosts)
  await untilView(lab.hosts, 'direct paths in the mesh, also between the two NAT sites', (view) =>
    [...view.values()].every(({ nodes }) => nodes.every(({ path }) => path === 'direct' || path === 'self')),
  )
})
