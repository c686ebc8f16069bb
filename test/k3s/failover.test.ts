import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { signal } from '../../lab/machines/lab-machine.ts'
import { defined } from '../defined.ts'
import { logged, startAll, statusOf } from '../e2e/cluster.ts'
import { eventually } from '../eventually.ts'
import { createK3sCluster, expectOneCluster, machineOf, serversOf } from './clusters.ts'
import { type FailingCluster, failoverChecks } from './failover-checks.ts'
import { TIMEOUT_MS } from './machines.ts'
import { describeNeeds, itNeeds } from './tested-program.ts'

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

itNeeds(
  ['fake'],
  'an agent that loses power is failed over through another server while the leader’s k3s hangs',
  async () => {
    const cluster = await createK3sCluster({ name: 'k3s-failover-hung', hosts: 4 })
    onTestFinished(() => cluster.lab.destroy())
    const { hosts } = cluster.lab
    await startAll(hosts)
    const servers = (await serversOf(cluster, hosts)).map(({ host }) => host)
    await expectOneCluster(cluster, hosts, 3)
    const statuses = await Promise.all(hosts.map(statusOf))
    const leader = cluster.host(statuses.findIndex(({ self, cluster }) => self.id === cluster.leader) + 1)
    const other = defined(servers.find((host) => host !== leader))
    const agent = defined(hosts.find((host) => !servers.includes(host)))

    for (const pid of await machineOf(cluster, leader).pids()) signal(pid, 'SIGSTOP')
    await cluster.lab.powerOff(agent)

    await expect.poll(() => logged(leader, 'failover.told'), { timeout: TIMEOUT_MS }).toHaveLength(1)
    expect((await callAs(other, ADMINS.k3s, 'GET', `/api/v1/nodes/${agent.name}`)).text).toContain(
      'muster.dev/lost',
    )
    // muster restarts a hung k3s after three minutes, and the failover must not have needed that.
    expect(logged(leader, 'datastore.ending')).toEqual([])
  },
)
