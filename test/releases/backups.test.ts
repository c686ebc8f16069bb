/** Datastore backups in a cluster in which one server still runs the previous release. */
import { rmSync } from 'node:fs'
import { expect, it } from 'vitest'
import { installRelease, PREVIOUS_RELEASE, release } from '../../lab/machines/released.ts'
import { outputOf } from '../../lab/recovery/site.ts'
import { createCluster, historyOf, keys, startAll, statusOf, untilReady, untilSeen } from '../e2e/cluster.ts'

it('a server that runs the previous muster release can copy and restore a backup that the current release made', async ({
  onTestFinished,
}) => {
  const released = await release(PREVIOUS_RELEASE)
  onTestFinished(() => rmSync(released.directory, { recursive: true }))
  const { lab, host } = await createCluster({ name: 'mixed-backups', hosts: 3, distribution: 'etcd' })
  onTestFinished(() => lab.destroy())
  const [older, newer] = [host(1), host(2)]
  older.install(installRelease(lab, released))
  await startAll(lab.hosts)
  await untilReady(lab.hosts)
  const etcd = [(await statusOf(newer)).self.address ?? '']
  await keys.put(newer, etcd, 'motto', 'saved')
  expect(await outputOf(newer.muster(['snapshot', 'save', 'new']))).toContain(older.name)
  await keys.put(newer, etcd, 'motto', 'later')
  await outputOf(older.muster(['snapshot', 'restore', 'new', '--yes']))
  await untilSeen(lab.hosts, 'the datastore is restored', async () =>
    (await historyOf(newer)).some(({ cause }) => cause === 'restored'),
  )
  await untilReady(lab.hosts)
  expect(await keys.get(newer, etcd, 'motto')).toBe('saved')
})
