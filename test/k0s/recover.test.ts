import { describe, expect } from 'vitest'
import { historyOf, logged, startAll, untilSeen, untilView } from '../e2e/cluster.ts'
import {
  createConfigMap,
  createK0sCluster,
  expectConfigMaps,
  expectControllers,
  runMuster,
} from './clusters.ts'
import { itNeeds } from './tested-program.ts'

describe('a three-server k0s cluster', () => {
  itNeeds(
    [],
    'works again after the loss of two servers once `muster recover` is run on the remaining server',
    async ({ onTestFinished }) => {
      const k0sCluster = await createK0sCluster({ name: 'k0s-recover', hosts: 3, more: { promote: 'any' } })
      const { lab } = k0sCluster.cluster
      onTestFinished(() => lab.destroy())
      const [survivor, ...lost] = k0sCluster.hosts
      if (survivor === undefined) throw new Error('there are three machines')
      await startAll(k0sCluster.hosts)
      await expectControllers(k0sCluster, 3)
      await createConfigMap(survivor, 'kept')

      await Promise.all(lost.map((host) => lab.powerOff(host)))
      await untilView([survivor], 'both quorums are lost', (seen) => {
        const codes = seen.get(survivor.index)?.problems.map(({ code }) => code) ?? []
        return ['leader.none', 'datastore-lost'].every((code) => codes.includes(code))
      })
      await runMuster(survivor, 'recover', '--yes', '--why', 'fire')
      // Killing muster now leaves an etcd running on the data, which the next daemon must handle.
      await untilSeen([survivor], 'a copy is made', () => logged(survivor, 'datastore.kept').length > 0)
      await survivor.kill9()
      await survivor.startDaemon()
      await expectConfigMaps(await expectControllers({ ...k0sCluster, hosts: [survivor] }, 1), 'kept')
      const causes = (await historyOf(survivor)).map(({ cause }) => cause)
      expect(causes).toEqual(expect.arrayContaining(['recovered', 'restored']))

      for (const host of lost) {
        lab.wipe(host)
        await lab.powerOn(host)
      }
      await startAll(lost)
      await expectConfigMaps(await expectControllers(k0sCluster, 3), 'kept')
    },
  )
})
