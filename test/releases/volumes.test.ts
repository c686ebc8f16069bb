/** Tests volume backups, restores and moves between the previous release and this one, with the real restic. */
import { rmSync } from 'node:fs'
import { expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { installRelease, PREVIOUS_RELEASE, release } from '../../lab/machines/released.ts'
import { startAll } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { createK3sCluster, serversOf } from '../k3s/clusters.ts'
import { callApi, TIMEOUT_MS } from '../k3s/machines.ts'
import { localClaim } from '../k3s/objects.ts'
import { testedK3s } from '../k3s/tested-program.ts'
import { listedOn, SOON, succeeds } from '../k3s/volume-checks.ts'
import { expectNoneRefused } from './refused-messages.ts'

it('volume backup, restore and move work in both directions between machines that run different muster releases', async ({
  onTestFinished,
}) => {
  const released = await release(PREVIOUS_RELEASE)
  onTestFinished(() => rmSync(released.directory, { recursive: true }))
  const cluster = await createK3sCluster({ name: 'mixed-volumes', hosts: 3 })
  const { lab } = cluster
  onTestFinished(() => lab.destroy())
  const [current, old, third] = [cluster.host(1), cluster.host(2), cluster.host(3)]
  old.install(installRelease(lab, released))
  await startAll(lab.hosts)
  await serversOf(cluster, lab.hosts)

  const volume = localVolume('till', current.name, 'default')
  const { path } = volume.spec.local
  const write = (host: LabHost, text: string) =>
    succeeds(host.exec(['sh', '-ec', `mkdir -p ${path}; echo ${text} >${path}/books`]))
  const books = (host: LabHost) => succeeds(host.exec(['cat', `${path}/books`]))
  const muster = (host: LabHost, line: string) =>
    succeeds(host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS }))
  await muster(current, 'config set volume_backups never --yes')
  await write(current, 'monday')
  await callApi(current, 'POST', '/api/v1/namespaces/default/persistentvolumeclaims', {
    body: localClaim('till'),
  })
  await callApi(current, 'POST', '/api/v1/persistentvolumes', { body: volume })
  // A restore or move that an earlier release runs can fail while Kubernetes has not bound the volume yet.
  const readVolume = async () => (await callApi(current, 'GET', '/api/v1/persistentvolumes/pvc-till')).text
  const untilBound = async () => {
    if (testedK3s.has.includes('real')) await expect.poll(readVolume, SOON).toMatch(/"phase": ?"Bound"/)
  }

  for (const { from, backupServer, to } of [
    { from: current, backupServer: old, to: old },
    { from: old, backupServer: third, to: current },
  ]) {
    await write(from, `saved on ${from.name}`)
    await muster(from, 'volume save till')
    expect((await listedOn(from, 'default/till')).places).toEqual([backupServer.name, expect.any(String)])
    await write(from, 'damaged')
    await untilBound()
    await muster(from, 'volume restore till --yes')
    expect(await books(from)).toBe(`saved on ${from.name}`)
    await write(from, `moved from ${from.name}`)
    await untilBound()
    const move = `volume move till --to ${to.name} --yes`
    if (to === old) {
      // This release cannot check the disks of the older one.
      const { stderr } = await from.muster(move.split(' '), { timeoutMs: TIMEOUT_MS })
      expect(stderr).toContain(`update muster on ${old.name}`)
    }
    await muster(old, move)
    expect(await books(to)).toBe(`moved from ${from.name}`)
  }
  await expectNoneRefused(lab.hosts)
})
