/** The archive in the bundle contains the real etcd binaries. */
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { CONFIG_PATH, STATE_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { hostArchitecture } from '../../src/host/distribution/kubernetes/binary/elf.ts'
import {
  type Cluster,
  createCluster,
  expectServes,
  logged,
  startAll,
  untilReady,
  untilView,
} from './cluster.ts'

const ARCH = hostArchitecture() ?? 'amd64'
const RELEASE = `etcd-v3.4.23-linux-${ARCH}`

const scratch = mkdtempSync(join(tmpdir(), 'muster-release-'))
let cluster: Cluster
let hosts: readonly LabHost[]
let office: LabHost

beforeAll(async () => {
  cluster = await createCluster({ name: 'offline', hosts: 3, distribution: 'etcd' })
  const { lab } = cluster
  hosts = [...lab.hosts]
  office = await lab.addHost()
  const origin = await OriginServer.start(lab)
  mkdirSync(join(scratch, RELEASE))
  for (const name of ['etcd', 'etcdctl']) copyFileSync(`/usr/bin/${name}`, join(scratch, RELEASE, name))
  const archive = join(scratch, `${RELEASE}.tar.gz`)
  execFileSync('tar', ['-czf', archive, '-C', scratch, RELEASE])
  const download = { [ARCH]: await origin.publish(archive, `${RELEASE}.tar.gz`) }
  cluster.upWith('muster', { settings: { download } })
  for (const host of hosts) await host.exec(['mount', '--bind', '/dev/null', '/usr/bin/etcd'])
})
afterAll(async () => {
  rmSync(scratch, { recursive: true })
  await cluster?.lab.destroy()
})

it('machines without internet access start their datastore after `muster bundle load` supplies the etcd binary to one of them', async () => {
  const { lab } = cluster
  const made = await office.muster(['bundle', 'make', CONFIG_PATH, '--output', `${DISK_PATH}/site.tar`])
  expect(made.exitCode, made.stderr).toBe(0)
  expect(made.stdout).toContain('etcd v3.4.23')
  copyFileSync(
    join(lab.directory, `host-${office.index}/disk/site.tar`),
    join(lab.directory, 'shared/site.tar'),
  )
  await lab.cut(
    hosts,
    lab.hosts.filter((each) => !hosts.includes(each)),
  )
  await startAll(hosts)
  await untilView(hosts, 'the missing etcd is reported', (view) =>
    [...view.values()].some(({ problems }) => problems.some(({ code }) => code === 'datastore.not-fetched')),
  )
  const loaded = await cluster.host(2).muster(['bundle', 'load', `${SHARED_PATH}/site.tar`])
  expect(loaded.exitCode, loaded.stderr).toBe(0)
  await expectServes(hosts, await untilReady(hosts), 'from a stick')
  for (const host of hosts) {
    const { stdout } = await host.exec([
      'sh',
      '-c',
      `cd ${STATE_PATH}/etcd/program-* && ls && ./etcdctl version`,
    ])
    expect(stdout).toMatch(/^etcd\netcdctl\netcdctl version: 3/)
  }
  const fetched = hosts.flatMap((each) => logged(each, 'content.fetched'))
  // Both other machines download the archive from peers. The machine that loads the bundle may log a download too.
  expect(fetched.length).toBeGreaterThanOrEqual(2)
  expect(fetched.filter(({ fromOrigin }) => fromOrigin !== 0)).toEqual([])
})
