/** Volume backups use only the Kubernetes API, so one test is enough for k0s. The detailed tests are in test/k3s. */
import { expect } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { startAll } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import { itNeedsOn } from '../k3s/tested-program.ts'
import { listedOn, SOON, succeeds } from '../k3s/volume-checks.ts'
import { createK0sCluster, expectControllers } from './clusters.ts'
import { testedK0s } from './tested-program.ts'

itNeedsOn(testedK0s)(
  ['fake'],
  'a k0s cluster restores a lost server’s volume on a second server, after both other servers have stored its backup, and keeps it there after a datastore restore',
  async (test) => {
    const k0sCluster = await createK0sCluster({ name: 'k0s-volumes', hosts: 3 })
    const { cluster } = k0sCluster
    test.onTestFinished(() => cluster.lab.destroy())
    await startAll(k0sCluster.hosts)
    await expectControllers(k0sCluster, 3)
    const [lost, backupServer, target] = [cluster.host(1), cluster.host(2), cluster.host(3)]
    const volume = localVolume('till', lost.name, 'default')
    const { path } = volume.spec.local
    await succeeds(lost.exec(['sh', '-ec', `mkdir -p ${path}; echo monday >${path}/books`]))
    const claim = { metadata: { name: 'till' } }
    await callAs(target, ADMINS.k0s, 'POST', '/api/v1/namespaces/default/persistentvolumeclaims', claim)
    await callAs(target, ADMINS.k0s, 'POST', '/api/v1/persistentvolumes', volume)
    const till = () => listedOn(target, 'default/till')
    await expect.poll(till, SOON).toMatchObject({ places: [backupServer.name, target.name] })

    await succeeds(target.muster(['snapshot', 'save', 'before'], { timeoutMs: TIMEOUT_MS }))
    await cluster.lab.powerOff(lost)
    await expect.poll(till, SOON).toMatchObject({ isAlive: false })
    await expect.poll(() => listedOn(backupServer, 'default/till'), SOON).toMatchObject({ isAlive: false })
    await succeeds(
      target.muster(['volume', 'restore', 'till', '--on', target.name, '--yes'], { timeoutMs: TIMEOUT_MS }),
    )
    expect(await succeeds(target.exec(['cat', `${path}/books`]))).toBe('monday')

    await succeeds(target.muster(['snapshot', 'restore', 'before', '--yes'], { timeoutMs: TIMEOUT_MS }))
    const log = () => target.log() + backupServer.log()
    const events = () => log().match(/volume\.rebound|its isolated start has ended/g)
    await expect.poll(events, SOON).toEqual(['volume.rebound', 'its isolated start has ended'])
    await expect.poll(till, SOON).toMatchObject({ machine: target.name })
  },
)
