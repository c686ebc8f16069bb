import { cpSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { type Cluster, createCluster, logged, startAll, statusOf, TIMEOUT_MS, untilReady } from './cluster.ts'

let cluster: Cluster

beforeAll(async () => {
  cluster = await createCluster({ name: 'copies', hosts: 3, distribution: 'etcd' })
})
afterAll(() => cluster?.lab.destroy())

/** Copies the disk and also the machine UUID, because some boards have none and some hypervisors clone it. */
function copyDisk(from: LabHost, to: LabHost): void {
  for (const part of ['disk', 'machine-id', 'product-uuid']) {
    const place = (host: LabHost): string => join(host.access.stateDirectory, '../..', part)
    rmSync(place(to), { recursive: true, force: true })
    cpSync(place(from), place(to), { recursive: true, verbatimSymlinks: true, preserveTimestamps: true })
  }
}

const isCloned = (host: LabHost) =>
  host.untilStatus(
    'the clone is detected',
    ({ problems }) => problems.some(({ code }) => code === 'node.cloned'),
    TIMEOUT_MS,
  )

it('a clone of a server’s disk starts no datastore, and joins as a new machine after `muster reset`', async () => {
  const { lab } = cluster
  const servers = [...lab.hosts]
  const original = cluster.host(2)
  await startAll(servers)
  await untilReady(servers)
  const copy = await lab.addHost()
  await lab.powerOff(copy)
  copyDisk(original, copy)
  await lab.powerOn(copy)
  await copy.startDaemon()
  const { self } = await isCloned(copy)
  expect(self.id).toBe((await isCloned(original)).self.id)
  expect(logged(copy, 'datastore.started')).toEqual([])

  const reset = await copy.muster(['reset', '--yes'])
  expect(reset.exitCode, reset.stderr).toBe(0)
  await copy.stop()
  await copy.startDaemon()
  await untilReady(lab.hosts)
  expect((await statusOf(copy)).self).toMatchObject({ role: 'agent' })
  expect((await statusOf(original)).self).toMatchObject({ id: self.id, role: 'server' })
})
