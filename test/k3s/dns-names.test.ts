import { expect } from 'vitest'
import { startAll, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, settings } from './clusters.ts'
import { callApi } from './machines.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const CUSTOM = '/api/v1/namespaces/kube-system/configmaps/coredns-custom'

itNeeds(
  [],
  'muster adds DNS records for the cluster’s machines to CoreDNS, and removes them if `vpn.names` is set to false',
  async ({ onTestFinished }) => {
    const cluster = await createK3sCluster({ name: 'k3s-names', hosts: 1 })
    onTestFinished(() => cluster.lab.destroy())
    // muster writes the names only if CoreDNS has a ConfigMap, so the real k3s must keep that add-on.
    const args = testedK3s.settings.args.map((arg) => arg.replace('coredns,', ''))
    const common = { settings: { ...settings(), ...(args.length > 0 && { args }) } }
    cluster.upWith('muster', common)
    await startAll(cluster.lab.hosts)
    await expectOneCluster(cluster, cluster.lab.hosts, 1)
    const host = cluster.host(1)
    const line = `10.86.0.1 ${host.name}.lab.muster`
    await untilSeen([host], line, async () => (await callApi(host, 'GET', CUSTOM)).text.includes(line))
    expect((await callApi(host, 'GET', CUSTOM)).status).toBe(200)
    await host.stop()
    await host.startDaemon({ upArguments: cluster.upWith('nameless', { ...common, vpn: { names: false } }) })
    await untilSeen([host], 'no names', async () => {
      const { status, text } = await callApi(host, 'GET', CUSTOM)
      return status === 200 && !text.includes(line)
    })
  },
)
