/** Tests the setup in docs/membership.md with two machines and a small third server as a witness. */
import { expect } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { until } from '../../lab/machines/until.ts'
import { startAll } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'

const TAINT = { key: 'witness', effect: 'NoSchedule' }

itNeeds(
  ['node'],
  'a three-server cluster still accepts writes after one server fails, even if a remaining server has a NoSchedule taint',
  async (test) => {
    const rules = [{ names: ['*-3'], taints: ['witness:NoSchedule'] }]
    const cluster = await createK3sCluster({ name: 'k3s-witness', hosts: 3, settings: { rules } })
    test.onTestFinished(() => cluster.lab.destroy())
    const [survivor, lost, witness] = [cluster.host(1), cluster.host(2), cluster.host(3)]
    await startAll(cluster.lab.hosts)
    await expectOneCluster(cluster, cluster.lab.hosts, 3)
    const taintsOf = async (name: string): Promise<unknown[]> =>
      JSON.parse((await callAs(survivor, ADMINS.k3s, 'GET', `/api/v1/nodes/${name}`)).text).spec.taints ?? []
    expect(await taintsOf(witness.name)).toContainEqual(expect.objectContaining(TAINT))
    expect(await taintsOf(survivor.name)).not.toContainEqual(expect.objectContaining(TAINT))

    await cluster.lab.powerOff(lost)
    let tries = 0
    const writes = async (): Promise<boolean> => {
      const map = { metadata: { name: `written-${tries++}` } }
      const answer = await callAs(
        survivor,
        ADMINS.k3s,
        'POST',
        '/api/v1/namespaces/default/configmaps',
        map,
      ).catch(() => null)
      return answer?.status === 201
    }
    await until('the remaining servers accept a write', writes, { timeoutMs: TIMEOUT_MS, everyMs: 1_000 })
  },
)
