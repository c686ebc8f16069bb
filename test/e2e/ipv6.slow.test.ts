import { expect, it } from 'vitest'
import { createSites } from '../../lab/machines/sites.ts'
import { pathBetween } from '../../lab/machines/view.ts'
import { createCluster, genesisOf, startAll, untilReady, untilView } from './cluster.ts'

it('machines behind symmetric IPv4 NATs connect directly over IPv6, while an IPv4-only machine reaches an IPv6-only machine through a relay', async ({
  onTestFinished,
}) => {
  const [SERVER, ONE, OTHER, SIX_ALONE, FOUR_ALONE] = [1, 2, 3, 4, 5] as const
  const sites = await createSites([
    { nat: null, ipv6: 'too', machines: [SERVER] },
    { nat: 'symmetric', ipv6: 'too', machines: [ONE] },
    { nat: 'symmetric', ipv6: 'too', machines: [OTHER] },
    { nat: 'symmetric', ipv6: 'alone', machines: [SIX_ALONE] },
    { nat: 'port-restricted', machines: [FOUR_ALONE] },
  ])
  const discovery = { peers: [sites.addressOf(SERVER), `[${sites.ipv6Of(SERVER)}]`] }
  const cluster = await createCluster({ name: 'six', hosts: 5, topology: sites, discovery })
  onTestFinished(() => cluster.lab.destroy())
  await startAll(cluster.lab.hosts)
  genesisOf(await untilReady(cluster.lab.hosts))
  const neighbours = [
    [SERVER, SIX_ALONE],
    [ONE, OTHER],
    [ONE, SIX_ALONE],
  ] as const
  await untilView(
    cluster.lab.hosts,
    'each pair has the best path that there is',
    (view) =>
      neighbours.every(([from, to]) => pathBetween(view, from, to)?.path === 'direct') &&
      pathBetween(view, SIX_ALONE, FOUR_ALONE)?.relay?.udp === true,
  )
  const { stdout } = await cluster.host(ONE).exec(['wg', 'show', 'muster0', 'endpoints'])
  for (const machine of [OTHER, SIX_ALONE]) expect(stdout).toContain(`[${sites.ipv6Of(machine)}]:`)
})
