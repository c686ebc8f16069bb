import { it } from 'vitest'
import { createSites } from '../../lab/machines/sites.ts'
import { pathBetween } from '../../lab/machines/view.ts'
import { createCluster, genesisOf, startAll, untilReady, untilView } from './cluster.ts'

it('a machine whose firewall allows only outbound port 443 forms a cluster with two other machines over relayed connections', async (test) => {
  const sites = await createSites([
    { nat: null, machines: [1] },
    { nat: 'port-restricted', machines: [2] },
    { nat: 'port-restricted', egress: 'https', machines: [3] },
  ])
  const { lab } = await createCluster({
    name: 'https',
    hosts: 3,
    topology: sites,
    discovery: { peers: [sites.addressOf(1), `${sites.addressOf(1)}:443`] },
    more: { listen: ['0.0.0.0', '0.0.0.0:443'] },
  })
  test.onTestFinished(() => lab.destroy())
  await startAll(lab.hosts)
  genesisOf(await untilReady(lab.hosts))
  await untilView(lab.hosts, 'it has paths to both', (view) =>
    [1, 2].every((other) => pathBetween(view, 3, other)?.path === 'relayed'),
  )
})
