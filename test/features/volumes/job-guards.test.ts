/** Checks how a server's jobs react to a lost response, a full disk and a repository that already exists. */
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import { reassignBackupServer } from '../../../src/features/volumes/backup-server/back-up.ts'
import { VolumeOperation } from '../../../src/features/volumes/backup-server/execute-request.ts'
import { receiveBackups } from '../../../src/features/volumes/backup-server/receive-backups.ts'
import { directoryStore } from '../../../src/features/volumes/backup-server/stores.ts'
import { NoResponseError } from '../../../src/features/volumes/calls.ts'
import type { LocalVolume } from '../../../src/features/volumes/core/record.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { writePairings } from '../../../src/features/volumes/kubernetes/pairings.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { backupOn, CLAIM, copyOn } from './backup-fixtures.ts'
import { type IdleServer, idleServer, orderOf } from './idle-server.ts'
import { PAIRING } from './pairing-fixtures.ts'

const { signal } = new AbortController()
const JOB = { signal, isUrgent: true, report: () => undefined }
const volumeOf = async ({ server }: IdleServer) => (await readInventory(server.api)).volumes[0] as LocalVolume

/** Only short waits end by themselves, so that no deadline expires. */
function skipShortWaits({ server }: IdleServer): void {
  Object.assign(server.clock, {
    sleep: (ms: number, ended?: AbortSignal) =>
      new Promise((resolve, reject) => {
        if (ms <= 1_000) setImmediate(resolve)
        ended?.addEventListener('abort', reject)
      }),
  })
}

describe('a job whose swap fails', () => {
  it.for([
    ['stays open if a restore in place got no response', 'd', new NoResponseError('d'), true],
    ['ends if the machine has reported the failure', 'd', new Error('the disk has failed'), false],
    ['ends if the data was going to another machine', 'c', new NoResponseError('c'), false],
    ['ends if the machine has left the cluster', 'd', null, false],
  ] as const)('%s', async ([, to, error, staysOpen]) => {
    const cluster = idleServer()
    const { server, state } = cluster
    const order = orderOf({ step: 'swap', to, snapshot: backupOn('a', 1) })
    cluster.putRecord({ order })
    if (error === null) state.view = { ...state.view, machines: state.view.machines.slice(0, 3) }
    state.before = (call) => {
      if (call === 'swap') throw error
    }
    skipShortWaits(cluster)

    const running = new VolumeOperation(server, [await volumeOf(cluster)], signal).run('finish')
    await (staysOpen ? expect(running).rejects.toBe(error) : running)
    expect(cluster.record()).toMatchObject(
      staysOpen ? { order: { step: 'swap' } } : { order: null, outcome: { ok: false } },
    )
  })
})

it('a failover needs no restic on the standby, whose copies have not needed it either', async () => {
  const cluster = idleServer()
  const { server, state } = cluster
  const order = orderOf({ kind: 'move', step: 'ordered', to: 'b', pairing: PAIRING.id })
  cluster.putRecord({ order })
  await writePairings(server.api, null, [{ ...PAIRING, move: 'failover' }])
  Object.assign(server.placements, { publish: async () => undefined })
  state.before = (call) => {
    if (call === 'clear') throw new Error('restic is not installed')
  }
  skipShortWaits(cluster)

  await new VolumeOperation(server, [await volumeOf(cluster)], signal).run('carry out')
  expect(cluster.record()?.outcome?.message).toContain('is on b')
})

it.for([
  ['another server has room', '', {}, 'b'],
  ['every server is full', '', { b: 0, c: 0 }, undefined],
  ['no server is usable', 'abc', {}, undefined],
] as const)('a full backup server finds the right successor if %s', async ([, off, full, successor]) => {
  const cluster = idleServer()
  cluster.putRecord({ keeper: 'a', full })
  cluster.setUnreachable(off)

  expect((await reassignBackupServer(cluster.server, [await volumeOf(cluster)]))?.id).toBe(successor)
  expect([cluster.record()?.keeper, cluster.record()?.full]).toEqual(successor ? ['b', { a: 0 }] : ['a', {}])
})

it.for([true, false])('a repository is read back in full only in a handover: %s', async (isHandover) => {
  const tools = { readBack: vi.fn(), listSnapshots: async () => [] }
  const server = { key: async () => 'key', localStore: { find: async () => 'repository' }, tools }
  await receiveBackups(server as never, { claim: CLAIM, missing: [], copy: null, isHandover } as never, JOB)
  expect(tools.readBack.mock.calls).toEqual(isHandover ? [['repository', 100, JOB]] : [])
})

it('an existing repository is not created again', async () => {
  const root = testDirectory()
  const address = join(root, 'volumes/2c70e12b/shop/till')
  putFile(join(address, 'config'), 'config')
  const store = directoryStore('server', root, () => 'a')
  expect(await store.findOrCreate('key', CLAIM, JOB)).toMatchObject({ address })
})

it.for([
  ['checked if the caller sends its state', { ...copyOn('a'), damage: 'a pack is missing' }, 1],
  ['not checked otherwise', null, 0],
] as const)('a repository that receives backups is %s', async ([, copy, checks]) => {
  const { server } = idleServer()
  const tools = {
    listSnapshots: async () => [],
    readBack: vi.fn().mockRejectedValue(new Error('it is still missing')),
  }
  Object.assign(server, { key: async () => 'key', tools })
  Object.assign(server.localStore, { kind: 'server', find: async () => 'repository' })

  const result = await receiveBackups(
    server,
    { claim: CLAIM, missing: [], copy, isHandover: false } as never,
    JOB,
  )
  expect(tools.readBack).toHaveBeenCalledTimes(checks)
  expect(result.copy?.damage).toBe(copy === null ? undefined : 'it is still missing')
})

it('a restore from a bucket uses the downloaded backup, not another one of the same time or cluster', async () => {
  const cluster = idleServer()
  const { server } = cluster
  const snapshot = { ...backupOn('a', 2), store: 'bucket', place: 'bucket' } as const
  const downloaded = backupOn('b', 2)
  const order = orderOf({ snapshot })
  cluster.putRecord({ order })

  const fetched: string[] = []
  Object.assign(server, {
    key: async () => 'key',
    host: () => 'a',
    offSiteStores: [{ kind: 'bucket', find: async () => ({}), locationName: () => 'bucket' }],
    tools: {
      withinRoom: async () => undefined,
      listSnapshots: async () => [backupOn('a', 1), { ...backupOn('c', 2), cluster: 'drill' }, downloaded],
      lend: (_repository: unknown, _options: unknown, use: () => unknown) => use(),
    },
    async call(_peer: unknown, name: string, request: { snapshot: string }) {
      if (name !== 'fetch') return name === 'look' ? 'known' : cluster.state.found
      fetched.push(request.snapshot)
      throw new Error('the test ends the job')
    },
  })
  Object.assign(server.localStore, { find: async () => ({}) })
  skipShortWaits(cluster)

  await new VolumeOperation(server, [await volumeOf(cluster)], signal).run('carry out')
  expect(new Set(fetched)).toEqual(new Set([downloaded.id]))
})
