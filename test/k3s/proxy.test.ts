import { expect } from 'vitest'
import { startAll, statusOf } from '../e2e/cluster.ts'
import { createK3sCluster, machineOf, serversOf } from './clusters.ts'
import { itNeeds } from './tested-program.ts'
import { SOON } from './volume-checks.ts'

itNeeds(
  [],
  'the status reports config.proxy-pending if HTTPS_PROXY is set after k3s has started, and clears the problem when k3s restarts',
  async ({ onTestFinished }) => {
    const cluster = await createK3sCluster({ name: 'k3s-proxy', hosts: 1, expect: 1 })
    onTestFinished(() => cluster.lab.destroy())
    const host = cluster.host(1)
    const problems = async () => (await statusOf(host)).problems.map(({ code }) => code)
    await startAll([host])
    await serversOf(cluster, [host])
    expect(await problems()).not.toContain('config.proxy-pending')
    await host.stop()
    await host.startDaemon({ env: { HTTPS_PROXY: 'http://shop:hunter2@127.0.0.1:3128' } })
    await expect.poll(problems, SOON).toContain('config.proxy-pending')
    await machineOf(cluster, host).kill()
    await expect.poll(problems, SOON).not.toContain('config.proxy-pending')
    await serversOf(cluster, [host])
    expect(await problems()).not.toContain('config.proxy-pending')
  },
)
