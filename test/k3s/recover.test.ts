/** The tests build on each other. */
import { afterAll, beforeAll, describe, expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { type Cluster, historyOf, startAll, statusOf, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from './clusters.ts'
import { itNeeds } from './tested-program.ts'

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps'

describe('in a three-server k3s cluster,', () => {
  let cluster: Cluster
  let hosts: LabHost[]

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-recover', hosts: 3, more: { promote: 'any' } })
    hosts = [...cluster.lab.hosts]
    await startAll(hosts)
    await expectOneCluster(cluster, hosts, 3)
  })
  afterAll(() => cluster?.lab.destroy())

  const survivor = (): LabHost => cluster.host(1)
  const lost = (): LabHost[] => hosts.filter((host) => host !== survivor())

  itNeeds([], '`muster recover` is refused as long as the cluster still has a quorum', async () => {
    const written = await machineOf(cluster, survivor()).call('POST', CONFIG_MAPS, {
      metadata: { name: 'kept' },
      data: { motto: 'one token' },
    })
    expect(written.status).toBe(201)
    const { exitCode, stdout, stderr } = await survivor().muster(['recover', '--yes'])
    expect(exitCode).toBe(1)
    expect(stderr).toContain('there is nothing to recover')
    expect(stdout).not.toContain('The cluster can be recovered')
    expect(await historyOf(survivor())).not.toContainEqual(expect.objectContaining({ cause: 'recovered' }))
  })

  itNeeds(
    [],
    '`muster recover` turns the last server into a single-server cluster with the existing data if the other two servers are lost',
    async () => {
      const before = await statusOf(survivor())
      await Promise.all(lost().map((host) => cluster.lab.powerOff(host)))
      await untilView([survivor()], 'both quorums are lost', (seen) => {
        const codes = seen.get(survivor().index)?.problems.map(({ code }) => code) ?? []
        return ['leader.none', 'datastore-lost'].every((code) => codes.includes(code))
      })
      const shown = await succeeded(survivor().muster(['recover', '--dry-run']))
      expect(shown.stdout).toContain('The cluster can be recovered')
      expect(shown.stdout).toContain(`the datastore continues from the data of ${before.self.name}`)
      for (const host of lost()) expect(shown.stdout).toContain(host.name)
      expect((await statusOf(survivor())).cluster.era).toBe(before.cluster.era)

      await succeeded(survivor().muster(['recover', '--yes', '--why', 'fire']))
      await expectOneCluster(cluster, [survivor()], 1)
      const after = await statusOf(survivor())
      expect(after.cluster).toMatchObject({ id: before.cluster.id, state: 'formed' })
      expect(after.cluster.era).not.toBe(before.cluster.era)
      expect(after.self).toMatchObject({ id: before.self.id, address: before.self.address })
      expect(await machineOf(cluster, survivor()).raw(`${CONFIG_MAPS}/kept`)).toContain('one token')
      const causes = (await historyOf(survivor())).map(({ cause }) => cause)
      expect(causes).toEqual(expect.arrayContaining(['recovered', 'restored']))
      const again = await survivor().muster(['recover', '--yes'])
      expect(again.stderr).toContain('there is nothing to recover')
    },
  )

  // The new machines start as agents, which need a kubelet.
  itNeeds(['node'], 'new servers that join after `muster recover` serve the recovered data', async () => {
    for (const host of lost()) {
      cluster.lab.wipe(host)
      await cluster.lab.powerOn(host)
      await host.startDaemon()
    }
    const servers = await expectOneCluster(cluster, hosts, 3)
    for (const server of servers) expect(await server.raw(`${CONFIG_MAPS}/kept`)).toContain('one token')
  })
})
