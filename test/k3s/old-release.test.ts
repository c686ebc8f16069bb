import { afterAll, beforeAll, describe, expect } from 'vitest'
import { DistributionNode, planOf } from './distribution-node.ts'
import { createMachines, type K3sMachines, OLD_VERSION } from './machines.ts'
import { itNeeds } from './tested-program.ts'

describe('servers with k3s 1.21', () => {
  let machines: K3sMachines
  let a: DistributionNode
  let b: DistributionNode

  beforeAll(async () => {
    machines = await createMachines('k3s-old', 2)
    ;[a, b] = [1, 2].map((index) => new DistributionNode(machines.at(index))) as [
      DistributionNode,
      DistributionNode,
    ]
  })
  afterAll(() => machines?.lab.destroy())

  itNeeds(['fake'], 'form a cluster, and report that `muster token rotate` needs a newer k3s', async () => {
    for (const { machine } of [a, b]) {
      await machine.install('old')
      // k3s 1.21 names its etcd member after the hostname, so give both machines the same hostname.
      await machine.host.exec(['hostname', 'kairos'])
    }
    a.start().apply('initialise')
    await a.untilHealthy()
    const words = 'cannot fetch cluster info from peer urls'
    await b.machine.injectFailures({ stages: { 'peers-asked': { do: 'exit', times: 1, words } } })
    b.start().apply('join', planOf(a, b, [a]))
    await b.untilHealthy()
    for (const server of [a, b]) server.apply('run', planOf(a, server, [a, b]))
    for (const server of [a, b]) {
      const { version } = await server.until(
        'ready, with both etcd members named as in the plan',
        ({ ready, members }) =>
          ready &&
          members
            .map(({ name }) => name)
            .sort()
            .join() === 'node-1,node-2',
      )
      expect(version).toBe(OLD_VERSION)
      expect(await server.untilProblem('k3s.old-release')).toMatch(/muster token rotate.*v1\.28\.3 and later/)
    }
  })

  itNeeds(['fake'], 'can save a datastore snapshot when muster requests one', async () => {
    a.apply('run', planOf(a, a, [a, b], { snapshot: 'muster-1-abc' }))
    await a.until('its snapshot', ({ snapshot }) => snapshot === 'muster-1-abc')
  })

  itNeeds(['fake'], 'evict their pods when muster drains them', async () => {
    const pod = {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: {
        name: 'shop',
        ownerReferences: [
          { apiVersion: 'apps/v1', kind: 'ReplicaSet', name: 'shop', uid: 'u', controller: true },
        ],
      },
      spec: { nodeName: b.self.name, containers: [{ name: 'c', image: 'x' }] },
      status: { phase: 'Running' },
    }
    const made = await b.machine.call('POST', '/api/v1/namespaces/default/pods', pod)
    expect(made.status, made.text).toBe(201)
    expect(await b.changeWorkload('drain')).toMatchObject({ fault: null })
    expect((await b.machine.call('GET', '/api/v1/namespaces/default/pods/shop')).status).toBe(404)
  })
})
