import { afterAll, beforeAll } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { startAll, statusOf } from '../e2e/cluster.ts'
import { type FailingCluster, failoverChecks } from '../k3s/failover-checks.ts'
import { createK0sCluster, expectControllers } from './clusters.ts'
import { describeNeeds } from './tested-program.ts'

describeNeeds(['fake'], 'with a k0s controller whose worker fails,', () => {
  let failing: FailingCluster

  beforeAll(async () => {
    const made = await createK0sCluster({ name: 'k0s-failover', hosts: 2 })
    const { cluster } = made
    await startAll(cluster.lab.hosts)
    await expectControllers(made, 1)
    const isFirst = (await statusOf(cluster.host(1))).self.role === 'server'
    const [server, victim] = [cluster.host(isFirst ? 1 : 2), cluster.host(isFirst ? 2 : 1)]
    failing = { cluster, server, victim, call: (...request) => callAs(server, ADMINS.k0s, ...request) }
  })
  afterAll(() => failing?.cluster.lab.destroy())

  failoverChecks(() => failing)
})
