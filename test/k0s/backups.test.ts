/**
 * Restores a backup on the original machines, and then on new machines from the backup file alone. The tests build
 * on each other.
 */

import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { atLeast, defined } from '../defined.ts'
import { historyOf, replaceMachines, startAll, statusOf, untilSeen } from '../e2e/cluster.ts'
import {
  CONFIG_MAPS_PATH,
  createConfigMap,
  createK0sCluster,
  expectConfigMaps,
  expectControllers,
  type K0sCluster,
  runMuster,
} from './clusters.ts'
import { itNeeds } from './tested-program.ts'

const FILE = `${SHARED_PATH}/last.backup`

describe('three k0s servers and an agent', () => {
  let k0sCluster: K0sCluster
  let caChecksum: string
  /** The mesh address of the machine that saved the backup. */
  let address: string | null

  beforeAll(async () => {
    k0sCluster = await createK0sCluster({ name: 'k0s-backups', hosts: 4 })
    await startAll(k0sCluster.hosts)
  })
  afterAll(() => k0sCluster?.cluster.lab.destroy())

  const caChecksumOf = async (host: LabHost): Promise<string> =>
    (await host.exec(['sha256sum', '/var/lib/k0s/pki/ca.crt'])).stdout

  /** Restores the backup on a controller whose address differs from that of the controller that saved it. */
  async function restore(backup: string): Promise<readonly LabHost[]> {
    const { hosts } = k0sCluster
    const found = await Promise.all(
      (await expectControllers(k0sCluster, 3)).map(async (host) => ({ host, status: await statusOf(host) })),
    )
    const controller = defined(found.find(({ status }) => status.self.address !== address)?.host)
    await runMuster(controller, 'snapshot', 'restore', backup, '--yes', '--why', 'fire')
    const restored = async () =>
      (await historyOf(controller)).filter(({ cause }) => cause === 'restored').length
    await untilSeen(hosts, 'the datastore was restored', async () => (await restored()) > 0)
    return expectControllers(k0sCluster, 3)
  }

  itNeeds([], 'can restore a datastore backup on a server that did not save the backup', async () => {
    const [controller] = atLeast(1, await expectControllers(k0sCluster, 3))
    address = (await statusOf(controller)).self.address
    caChecksum = await caChecksumOf(controller)
    await createConfigMap(controller, 'kept')
    await runMuster(controller, 'snapshot', 'save', 'last')
    copyFileSync(
      join(controller.access.stateDirectory, 'backups/last.backup'),
      join(k0sCluster.cluster.lab.directory, 'shared/last.backup'),
    )
    await createConfigMap(controller, 'too-late')
    const after = await restore('last')
    await expectConfigMaps(after, 'kept')
    for (const host of after)
      expect(await callAs(host, ADMINS.k0s, 'GET', `${CONFIG_MAPS_PATH}/too-late`)).toMatchObject({
        status: 404,
      })
  })

  itNeeds(
    [],
    'can be restored from a backup file on new machines after the loss of all machines',
    async () => {
      const { hosts, cluster } = k0sCluster
      await replaceMachines(cluster.lab, hosts)
      await startAll(hosts)
      for (const host of await expectControllers(k0sCluster, 3))
        expect(await caChecksumOf(host)).not.toBe(caChecksum)
      const after = await restore(FILE)
      for (const host of after) expect(await caChecksumOf(host)).toBe(caChecksum)
      await expectConfigMaps(after, 'kept')
    },
  )
})
