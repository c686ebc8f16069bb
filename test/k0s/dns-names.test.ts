import { expect } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { startAll, untilSeen } from '../e2e/cluster.ts'
import { createK0sCluster, expectControllers } from './clusters.ts'
import { itNeeds } from './tested-program.ts'

const COREDNS = '/api/v1/namespaces/kube-system/configmaps/coredns'

itNeeds(
  ['fake'],
  'muster adds DNS records for the cluster’s machines to the CoreDNS Corefile of k0s, and keeps the existing forward rule',
  async (test) => {
    const k0sCluster = await createK0sCluster({ name: 'k0s-names', hosts: 1 })
    test.onTestFinished(() => k0sCluster.cluster.lab.destroy())
    await startAll(k0sCluster.hosts)
    await expectControllers(k0sCluster, 1)
    const host = k0sCluster.cluster.host(1)
    const read = async (): Promise<string> => (await callAs(host, ADMINS.k0s, 'GET', COREDNS)).text
    await untilSeen([host], 'its name', async () =>
      (await read()).includes(`10.86.0.1 ${host.name}.lab.muster`),
    )
    expect(await read()).toContain('forward . /etc/resolv.conf')
  },
)
