import { afterAll, beforeAll, expect, it } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { startAll, statusOf } from '../e2e/cluster.ts'
import { eventually } from '../eventually.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'
import { type FailingCluster, failoverChecks } from './failover-checks.ts'
import { describeNeeds } from './tested-program.ts'

describeNeeds(['fake'], 'in a cluster of three k3s servers,', () => {
  let failing: FailingCluster

  beforeAll(async () => {
    const cluster = await createK3sCluster({ name: 'k3s-failover', hosts: 3 })
    const { hosts } = cluster.lab
    await startAll(hosts)
    await expectOneCluster(cluster, hosts, 3)
    const statuses = await Promise.all(hosts.map(statusOf))
    const leader = statuses.findIndex(({ self, cluster }) => self.id === cluster.leader)
    const [victim, server] = [cluster.host(leader + 1), cluster.host(((leader + 1) % 3) + 1)]
    failing = { cluster, server, victim, call: (...request) => callAs(server, ADMINS.k3s, ...request) }
  })
  afterAll(() => failing?.cluster.lab.destroy())

  failoverChecks(() => failing)

  it('muster configures two Traefik replicas once k3s has created the Traefik HelmChart', async () => {
    const helm = '/apis/helm.cattle.io/v1/namespaces/kube-system'
    const annotations = { 'objectset.rio.cattle.io/owner-name': 'traefik' }
    await failing.call('POST', `${helm}/helmcharts`, { metadata: { name: 'traefik', annotations } })
    await failing.server.muster(['config', 'set', 'failover_after', '6s', '--yes'])
    await eventually(async () =>
      expect((await failing.call('GET', `${helm}/helmchartconfigs/traefik`)).text).toContain('replicas: 2'),
    )
  })
})
