import { describe } from 'vitest'
import { startAll } from '../e2e/cluster.ts'
import { createConfigMap, createK0sCluster, expectConfigMaps, expectControllers } from './clusters.ts'
import { itNeeds } from './tested-program.ts'

describe('a single-machine k0s cluster', () => {
  itNeeds([], 'grows to three servers, then to five, and keeps its datastore', async (test) => {
    const { cluster, hosts, settings } = await createK0sCluster({
      name: 'k0s-growth',
      hosts: 5,
      expect: 1,
      more: { servers: 5, promote: 'any', settle: '30s' },
    })
    test.onTestFinished(() => cluster.lab.destroy())
    const [first] = hosts
    // The first machine has no peers to wait for.
    await first?.startDaemon({ upArguments: cluster.upWith('first', { settings, more: { settle: '0s' } }) })
    await expectControllers({ cluster, hosts: hosts.slice(0, 1) }, 1)
    await createConfigMap(first, 'first-day')
    for (const count of [3, 5]) {
      const here = hosts.slice(0, count)
      await startAll(here.slice(count - 2))
      await expectConfigMaps(await expectControllers({ cluster, hosts: here }, count), 'first-day')
    }
  })
})
