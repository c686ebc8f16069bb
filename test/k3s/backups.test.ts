/**
 * New machines with the same network token restore a backup, although their k3s has a different CA and different
 * tokens.
 */
import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect } from 'vitest'
import { succeeded } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { historyOf, logged, replaceMachines, startAll, statusOf, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from './clusters.ts'
import { type K3sMachine, TIMEOUT_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps'

describe('a k3s cluster that has lost all of its machines', () => {
  itNeeds(['node', 'rotation'], 'is restored from a backup on new machines', async ({ onTestFinished }) => {
    const cluster = await createK3sCluster({ name: 'k3s-backups', hosts: 4 })
    const { lab } = cluster
    onTestFinished(() => lab.destroy())
    const hosts = [...lab.hosts]
    await startAll(hosts)
    const [server] = await expectOneCluster(cluster, hosts, 3)
    if (server === undefined) throw new Error('there is no server')
    const written = await server.call('POST', CONFIG_MAPS, {
      metadata: { name: 'kept' },
      data: { motto: 'one token' },
    })
    expect(written.status).toBe(201)
    const clusterId = (await statusOf(server.host)).cluster.id
    const addresses = new Map(
      await Promise.all(hosts.map(async (host) => [host, (await statusOf(host)).self.address] as const)),
    )
    await succeeded(server.host.muster(['snapshot', 'save', 'last'], { timeoutMs: TIMEOUT_MS }))
    copyFileSync(
      join(server.host.access.stateDirectory, 'backups/last.backup'),
      join(lab.directory, 'shared/last.backup'),
    )

    const replaceAllMachines = async (): Promise<readonly K3sMachine[]> => {
      await replaceMachines(lab, hosts)
      await startAll(hosts)
      return expectOneCluster(cluster, hosts, 3)
    }
    // Restore on a server whose address differs from its address in the backup, because that can make k3s exit.
    let first: K3sMachine | undefined
    while (first === undefined) {
      for (const machine of await replaceAllMachines()) {
        const { address } = (await statusOf(machine.host)).self
        if (address !== addresses.get(machine.host)) first = machine
      }
    }
    expect((await statusOf(first.host)).cluster.id).not.toBe(clusterId)
    expect((await first.call('GET', `${CONFIG_MAPS}/kept`)).status).toBe(404)

    const order = ['snapshot', 'restore', `${SHARED_PATH}/last.backup`, '--yes', '--why', 'fire']
    await succeeded(first.host.muster(order, { timeoutMs: TIMEOUT_MS }))
    await untilSeen(hosts, 'the datastore was restored', async () =>
      (await historyOf(first.host)).some(({ cause }) => cause === 'restored'),
    )
    await expectOneCluster(cluster, hosts, 3)
    for (const host of hosts) {
      const machine = machineOf(cluster, host)
      if ((await statusOf(host)).self.role === 'server')
        expect(await machine.raw(`${CONFIG_MAPS}/kept`)).toContain('one token')
      expect(logged(host, 'datastore.exited')).toEqual([])
    }
    for (const { name, address } of await first.nodes()) {
      const host = hosts.find((one) => one.name === name)
      expect(address).toBe(host && (await statusOf(host)).self.address)
    }
  })
})
