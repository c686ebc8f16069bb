import { describe, expect } from 'vitest'
import { genesisOf, startAll, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps'

describe('a single-machine cluster', () => {
  itNeeds([], 'grows to three servers, then to five, and keeps its datastore', async (test) => {
    const cluster = await createK3sCluster({
      name: 'k3s-growth',
      hosts: 5,
      expect: 1,
      more: { servers: 5, promote: 'any', settle: '30s' },
    })
    test.onTestFinished(() => cluster.lab.destroy())
    const { hosts } = cluster.lab
    const [first] = hosts
    if (first === undefined) throw new Error('there are five machines')
    // The first machine has no peers to wait for.
    await first.startDaemon({ upArguments: cluster.upWith('first', { more: { settle: '0s' } }) })
    await expectOneCluster(cluster, [first], 1)
    const genesis = genesisOf(await untilView([first], 'it has a genesis', (view) => view.size === 1))
    const configMap = { metadata: { name: 'first-day' }, data: { said: 'by one machine' } }
    expect((await callApi(first, 'POST', CONFIG_MAPS, { body: configMap })).status).toBe(201)
    for (const count of [3, 5]) {
      const members = hosts.slice(0, count)
      await startAll(members.slice(count - 2))
      const servers = await expectOneCluster(cluster, members, count)
      const view = await untilView(members, 'all have joined', (seen) => seen.size === count, TIMEOUT_MS)
      expect(genesisOf(view)).toBe(genesis)
      expect(await servers.at(-1)?.raw(`${CONFIG_MAPS}/first-day`)).toContain('by one machine')
    }
  })
})
