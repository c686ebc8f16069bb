/** The tests share one cluster, and must run in order. */

import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import type { LabView } from '../../lab/machines/view.ts'
import { S3_CREDENTIALS, S3_REGION } from '../../lab/s3/bucket.ts'
import type { BACKUP_ROUTES } from '../../src/features/backups/api.ts'
import type { RouteSchemaType } from '../../src/host/api/route.ts'
import {
  type Cluster,
  createCluster,
  genesisOf,
  historyOf,
  keys,
  logged,
  replaceMachines,
  TIMEOUT_MS,
  untilReady,
  untilSeen,
} from './cluster.ts'

const S3_SCRIPT = join(import.meta.dirname, '../../lab/s3/main.ts')
const S3_PORT = 9000

describe('a cluster with an S3 backup bucket', () => {
  let cluster: Cluster
  let hosts: readonly LabHost[]
  let upArguments: readonly string[]
  let view: LabView

  beforeAll(async () => {
    cluster = await createCluster({ name: 'backups', hosts: 3, distribution: 'etcd' })
    hosts = [...cluster.lab.hosts]
    const store = await cluster.lab.addHost()
    store.spawn([process.execPath, S3_SCRIPT, 'backups', String(S3_PORT)])
    const backups = {
      every: '24h',
      s3: `http://${store.address}:${S3_PORT}/backups/lab`,
      s3_region: S3_REGION,
      s3_credentials_file: cluster.lab.share('s3-keys', S3_CREDENTIALS),
    }
    upArguments = cluster.upWith('with-backups', { more: { backups } })
    await Promise.all(hosts.map((host) => host.startDaemon({ upArguments })))
    view = await untilReady(hosts)
  })
  afterAll(() => cluster?.lab.destroy())

  const addressesOf = (host: LabHost): string[] => {
    const address = view.get(host.index)?.self.address ?? null
    return address === null ? [] : [address]
  }
  const write = (key: string, value: string): Promise<unknown> =>
    untilSeen(hosts, `etcd accepts ${key}`, async () => {
      const [host] = hosts
      if (host !== undefined) await keys.put(host, addressesOf(host), key, value)
      return true
    })
  const read = (host: LabHost, key: string): Promise<string> =>
    untilSeen(hosts, 'etcd answers', async () => ({
      value: await keys.get(host, addressesOf(host), key),
    })).then(({ value }) => value)
  const ask = async (...words: string[]) => {
    const done = await cluster.host(1).muster(['snapshot', ...words], { timeoutMs: TIMEOUT_MS })
    expect(done.exitCode, `${done.stdout}${done.stderr}`).toBe(0)
    return done.stdout
  }
  const listed = async (): Promise<RouteSchemaType<typeof BACKUP_ROUTES.backups, 'answer', 'output'>> =>
    JSON.parse(await ask('list', '--json')) as RouteSchemaType<
      typeof BACKUP_ROUTES.backups,
      'answer',
      'output'
    >

  it('takes a scheduled backup on exactly one server', async () => {
    const { backups } = await untilSeen(hosts, 'all locations have a backup', async () => {
      const list = await listed()
      return list.backups[0]?.places.length === hosts.length + 1 ? list : null
    })
    expect(backups).toMatchObject([{ scheduled: true, name: expect.stringMatching(/^lab-/) }])
    expect(hosts.flatMap((host) => logged(host, 'backup.saved'))).toHaveLength(1)
  })

  it('stores a verified copy of a manual backup on every server and in the bucket', async () => {
    await write('motto', 'one token')
    await ask('save', 'first')
    const { backups, silent } = await listed()
    expect(silent).toEqual([])
    expect(backups).toHaveLength(2)
    expect(backups[0]).toMatchObject({ name: 'first', kind: 'etcd', network: 'lab', scheduled: false })
    expect(backups[0]?.revision).toBeGreaterThan(1)
    const names = [...view.values()].map(({ self }) => self.name)
    const places = backups[0]?.places ?? []
    expect(places.map(({ name }) => name).sort()).toEqual([...names, 's3://backups/lab'].sort())
    for (const { verifiedAt } of places) expect(verifiedAt).not.toBeNull()
    const again = await cluster.host(2).muster(['snapshot', 'save', 'first'])
    expect(again.stderr).toContain('there is already a backup called first')
  })

  it('restores a datastore backup on all servers only if the operator confirms `muster snapshot restore`', async () => {
    await write('motto', 'two tokens')
    await write('later', 'written since')
    const unasked = await cluster.host(1).muster(['snapshot', 'restore', 'first'])
    expect([unasked.exitCode, unasked.stderr.includes('--yes')]).toEqual([2, true])
    const before = genesisOf(view)
    await ask('restore', 'first', '--yes', '--why', 'a wrong key')
    await untilSeen(hosts, 'the datastore was restored', async () =>
      (await historyOf(cluster.host(1))).some(({ cause }) => cause === 'restored'),
    )
    view = await untilReady(hosts)
    expect(genesisOf(view)).toBe(before)
    for (const host of hosts) {
      expect(await read(host, 'motto')).toBe('one token')
      expect(await read(host, 'later')).toBe('')
      const aside = readdirSync(join(host.access.stateDirectory, 'etcd')).filter((name) =>
        name.includes('.aside-'),
      )
      expect(aside).toHaveLength(1)
      expect(existsSync(join(host.access.stateDirectory, 'etcd', aside[0] ?? '', 'etcd/member/wal'))).toBe(
        true,
      )
    }
    expect(logged(cluster.host(1), 'datastore.restored')).toHaveLength(1)
  })

  it('is recovered from the bucket after all machines are lost', async () => {
    const before = genesisOf(view)
    await replaceMachines(cluster.lab, hosts)
    await Promise.all(hosts.map((host) => host.startDaemon({ upArguments })))
    view = await untilReady(hosts)
    expect(genesisOf(view)).not.toBe(before)
    expect(await read(cluster.host(1), 'motto')).toBe('')
    const left = (await listed()).backups.find(({ name }) => name === 'first')
    expect(left?.places.map(({ name }) => name)).toEqual(['s3://backups/lab'])
    await ask('restore', 's3://backups/lab/first', '--yes')
    await untilSeen(hosts, 'the datastore was restored', async () =>
      (await historyOf(cluster.host(1))).some(({ cause }) => cause === 'restored'),
    )
    view = await untilReady(hosts)
    for (const host of hosts) expect(await read(host, 'motto')).toBe('one token')
  })
})
