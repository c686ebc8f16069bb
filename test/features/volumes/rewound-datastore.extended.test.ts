/** Takes the datastore of the simulated cluster back, and checks what the real servers do about the volume. */
import { describe, expect, it } from 'vitest'
import type { Objects } from '../../../sim/volumes/kubernetes.ts'
import { simulatedReplicas } from '../../../sim/volumes/placement-peers.ts'
import { CLAIM, MINUTE, type World } from '../../../sim/volumes/world.ts'
import { requireCopy } from '../../../src/features/volumes/backup-server/find-copies.ts'
import { reserveVolume } from '../../../src/features/volumes/backup-server/reserve-volume.ts'
import { runJob } from '../../../src/features/volumes/backup-server/run-job.ts'
import { submitVolumeRequest } from '../../../src/features/volumes/backup-server/submit-request.ts'
import { requestSchema, type VolumeRequest } from '../../../src/features/volumes/core/listing.ts'
import { withDirectory } from '../../../src/features/volumes/core/placement.ts'
import { epochOf } from '../../../src/features/volumes/core/record.ts'
import { RESERVED_ANNOTATION } from '../../../src/features/volumes/core/reservation.ts'
import { bindVolume } from '../../../src/features/volumes/kubernetes/binding.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { readPlacement } from '../../../src/features/volumes/kubernetes/placements.ts'
import { changeRecord, recordName } from '../../../src/features/volumes/kubernetes/records.ts'
import { commitPlacement, reconcilePlacements } from '../../../src/features/volumes/placement/reconcile.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { defined } from '../../defined.ts'
import { orderOf } from './idle-server.ts'
import { clusterWithApp } from './simulated-cluster.ts'

const { signal } = new AbortController()

/** Forms a cluster whose app runs on the agent d. */
async function startCluster() {
  const { world, server, servers } = await clusterWithApp('d')
  const { kubernetes } = world
  kubernetes.handle('PATCH', '/api/v1/persistentvolumeclaims/till', { spec: { volumeName: world.volume } })

  /** Runs the world, and returns the result of `work` or its error message. */
  async function during<T>(work: Promise<T>, ms = MINUTE): Promise<T | string> {
    const settled = work.catch((error: Error) => error.message)
    await world.run(ms)
    expect(world.violation).toBeNull()
    return await settled
  }

  const submit = (request: Partial<VolumeRequest>, isAutomatic = false) =>
    submitVolumeRequest(server, requestSchema.parse({ claim: CLAIM, ...request }), signal, isAutomatic)

  return {
    world,
    server,
    servers,
    during,
    submit,

    /** Freezes the servers' own loops, and returns a server whose calls take no time. */
    takeOver(): typeof server {
      for (const host of world.hosts) host.boot += 1
      const clock = { ...server.clock, sleep: () => new Promise<void>(() => undefined) }
      return {
        ...server,
        clock,
        api: {
          ...server.api,
          request: async (...call) => JSON.stringify(kubernetes.handle(call[0], call[1], call[2])),
        },
        call: async () => 'unknown' as never,
        placements: simulatedReplicas(world, defined(world.host('b')), {
          ...clock,
          sleep: async () => undefined,
        }),
      }
    },

    /** The snapshot has no pod, because the simulated app would count a pod without its directory as a violation. */
    snapshot: (): Objects => new Map([...kubernetes.objects].filter(([key]) => key !== 'pods/till')),

    /** Restores the objects. No pod starts until the test calls the returned function. */
    rewind(objects: Objects): () => void {
      const { runApp } = world
      world.runApp = () => undefined
      kubernetes.objects = new Map(objects)
      return () => Object.assign(world, { runApp })
    },

    /** Calls `before` ahead of each request that a server sends to Kubernetes. */
    intercept(before: (method: string, path: string) => void): void {
      for (const { api } of servers) {
        const { request } = api
        const intercepted: typeof request = async (method, path, body) => {
          before(method, path)
          return await request(method, path, body)
        }
        Object.assign(api, { request: intercepted })
      }
    },
  }
}

it('a move has stored its placement on the servers, and set the old directory aside, before the app can start again', async () => {
  const { world, during, submit, intercept } = await startCluster()
  const seen: unknown[] = []
  intercept((method, path) => {
    if (method !== 'POST' || !path.endsWith('/persistentvolumes')) return
    seen.push(
      world.hosts.map(({ placements }) => placements.get(CLAIM)?.machine),
      world.host('d')?.directories.size,
    )
  })
  await during(submit({ kind: 'move', to: 'c' }))
  expect(seen).toEqual([['c', 'c', 'c', undefined], 0])
})

it('no job starts on the restored state, and a failing repair is reported until it succeeds', async () => {
  const { world, server, during, submit, snapshot, rewind, intercept } = await startCluster()
  const before = snapshot()
  await during(submit({ kind: 'move', to: 'c' }))

  let isRefusing = true
  intercept((method, path) => {
    if (isRefusing && method === 'POST' && path.endsWith('/persistentvolumes'))
      throw new Error('denied by a webhook')
  })
  const volume = {
    ...defined(
      ((await during(readInventory(server.api), 1_000)) as Awaited<ReturnType<typeof readInventory>>)
        .volumes[0],
    ),
  }
  const startPods = rewind(before)
  const refusals = [submit({ kind: 'restore' }), runJob(server, 'retire', [volume], signal)].map((work) =>
    work.catch((error: Error) => error.message),
  )
  expect(await during(Promise.all(refusals))).toEqual(
    Array(2).fill(expect.stringContaining('has not yet found the newest data')),
  )

  const passes: unknown[] = []
  for (let i = 0; i < 5; i++) passes.push(await during(reconcilePlacements(server), 5_000))
  expect(JSON.stringify(passes)).toMatch(/volume.not-placed.*denied by a webhook/)

  isRefusing = false
  await world.run(10_000)
  startPods()
  expect(await during(reconcilePlacements(server))).toMatchObject({ problems: [] })
  expect(world.podHost?.name).toBe('c')
})

it('a restored pod on the old machine is deleted, and a new backup is made although the restored record has a recent one', async () => {
  const { world, during, submit, rewind } = await startCluster()
  const before = new Map(world.kubernetes.objects)
  await during(submit({ kind: 'move', to: 'c' }))
  const backupCount = world.snapshots.length
  const startPods = rewind(before)
  const restoredEpoch = epochOf(world.record)
  await world.run(10_000)
  // A backup that began on the restored state can no longer commit.
  expect(epochOf(world.record)).not.toBe(restoredEpoch)
  startPods()
  await during(Promise.resolve())
  expect([world.podHost?.name, world.snapshots[backupCount]?.machine]).toEqual(['c', 'c'])
})

it('a restored move that was rolled back in the meantime is not finished with its outdated data', async () => {
  const { world, during, submit, snapshot, rewind, servers } = await startCluster()
  let duringSwap: Objects | undefined
  for (const each of servers) {
    const { call } = each
    const failing: typeof call = async (to, name, ...rest) => {
      if (name === 'swap' && duringSwap === undefined) duringSwap = snapshot()
      else if (name !== 'clear' || duringSwap === undefined) return await call(to, name, ...rest)
      throw new Error('c does not answer')
    }
    Object.assign(each, { call: failing })
  }
  await during(submit({ kind: 'move', to: 'c' }))
  expect(world.podHost?.name).toBe('d')

  rewind(defined(duringSwap))()
  for (const host of world.hosts) host.epoch = 2
  await during(Promise.resolve(), 3 * MINUTE)
  expect([world.podHost?.name, world.record?.outcome?.message]).toEqual([
    'd',
    expect.stringContaining('ended by a datastore restore'),
  ])
})

it('a volume that is newer than the snapshot is reserved for its claim, and listed as unclaimed', async () => {
  const { world, server, during, rewind } = await startCluster()
  rewind(new Map())
  await world.run(10_000)
  const reserved = world.kubernetes.objects.get(`persistentvolumes/${world.volume}`)
  expect(reserved?.spec?.claimRef).toEqual({
    apiVersion: 'v1',
    kind: 'PersistentVolumeClaim',
    namespace: 'shop',
    name: 'till',
  })
  const directory = { machine: 'd', path: world.path }
  expect(await during(requireCopy(server, directory, signal))).toEqual({ ...directory, claim: CLAIM })
})

it('a volume that a rollback had filled is not taken for an empty one after a restore to before that rollback', async () => {
  const { world, server, during, rewind } = await startCluster()
  const spec = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } }
  world.kubernetes.handle('PATCH', `/api/v1/persistentvolumes/${world.volume}`, {
    metadata: { annotations: { [RESERVED_ANNOTATION]: sha256Hex(JSON.stringify(spec)) } },
    spec: { capacity: {} },
  })
  await world.run(10_000)
  rewind(new Map())
  await world.run(10_000)
  expect(await during(reserveVolume(server, { claim: CLAIM, spec, machine: null }, signal))).toBe('has-data')
})

it.each([
  ['after its claim was deleted', true],
  ['at once', false],
])('a restore keeps an NFS volume that took the name of a local one %s', async (_, wasDeleted) => {
  const { world, snapshot, rewind } = await startCluster()
  const { kubernetes } = world
  const key = `persistentvolumes/${world.volume}`
  const { metadata, spec } = defined(kubernetes.objects.get(key))
  const claim = defined(kubernetes.objects.get('persistentvolumeclaims/till'))
  rewind(snapshot())
  if (wasDeleted) {
    kubernetes.objects.delete(key)
    kubernetes.objects.delete('persistentvolumeclaims/till')
    await world.run(MINUTE)
    kubernetes.put('persistentvolumeclaims', claim)
  }
  kubernetes.put('persistentvolumes', { metadata, spec: { claimRef: spec?.claimRef, nfs: {} } } as never)
  await world.run(MINUTE)

  const withNfs = snapshot()
  for (const epoch of [2, 3]) {
    rewind(withNfs)
    for (const host of world.hosts) host.epoch = epoch
    await world.run(MINUTE)
    expect(kubernetes.objects.get(key)?.spec).toHaveProperty('nfs')
  }
})

it('a claim whose hand-written volume was replaced by one of another name gets the newer directory', async () => {
  const { world, snapshot, rewind } = await startCluster()
  const { kubernetes, volume: oldName } = world
  const before = snapshot()
  world.install(defined(world.host('c')), 0)
  const { volume: volumeName, path } = world
  kubernetes.handle('PATCH', '/api/v1/persistentvolumeclaims/till', { spec: { volumeName } })
  await world.run(10_000)

  rewind(before)
  world.volume = oldName
  await world.run(MINUTE)
  expect(kubernetes.objects.get(`persistentvolumes/${oldName}`)?.spec).toMatchObject({ local: { path } })
  expect(world.boundTo?.name).toBe('c')
})

it('a claim that has moved to an NFS volume of another name does not return to its old directory', async () => {
  const { world, snapshot, rewind } = await startCluster()
  const { kubernetes } = world
  const key = `persistentvolumes/${world.volume}`
  const claimRef = kubernetes.objects.get(key)?.spec?.claimRef
  const before = snapshot()
  rewind(before)
  kubernetes.put('persistentvolumes', {
    metadata: { name: 'nfs' },
    spec: { claimRef, nfs: { path: '/till' } },
  })
  kubernetes.objects.delete(key)
  kubernetes.handle('PATCH', '/api/v1/persistentvolumeclaims/till', { spec: { volumeName: 'nfs' } })
  await world.run(MINUTE)

  for (const epoch of [2, 3]) {
    rewind(before)
    for (const host of world.hosts) host.epoch = epoch
    await world.run(MINUTE)
    expect(kubernetes.objects.get(key)?.spec).toEqual({
      claimRef: expect.objectContaining({ name: 'till' }),
      nfs: { path: '/till' },
    })
  }
})

it('a volume that a rollback was filling during the snapshot is neither empty nor filled again', async () => {
  const { world, server, during, snapshot, rewind } = await startCluster()
  const spec = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } }
  const { kubernetes } = world
  const key = `persistentvolumes/${world.volume}`
  const object = defined(kubernetes.objects.get(key))
  rewind(new Map([...snapshot()].filter(([name]) => !/claims|placement/.test(name))))
  const reserved = kubernetes.put('persistentvolumes', {
    metadata: { ...object.metadata, annotations: { [RESERVED_ANNOTATION]: sha256Hex(JSON.stringify(spec)) } },
    spec: { ...object.spec, claimRef: { namespace: 'shop', name: 'till' } },
  })
  const record = {
    ...world.record,
    isEstablished: false,
    order: orderOf({ object: reserved, cluster: defined(world.record).cluster }),
  }
  kubernetes.handle('PATCH', `/api/v1/configmaps/${recordName(world.volume)}`, {
    data: { record: JSON.stringify(record) },
  })
  await world.run(MINUTE)

  expect(world.record).toMatchObject({
    order: null,
    outcome: { message: expect.stringContaining('ended by a datastore restore') },
  })
  expect(kubernetes.objects.get(key)?.metadata.annotations).not.toHaveProperty([RESERVED_ANNOTATION])
  expect(await during(reserveVolume(server, { claim: CLAIM, spec, machine: null }, signal))).toBe('has-data')
})

it('a claim that was unbound in the snapshot is bound to its volume, so that no provisioner creates another', async () => {
  const { world, rewind } = await startCluster()
  const { kubernetes, volume } = world
  rewind(new Map())
  kubernetes.put('persistentvolumeclaims', {
    metadata: { name: 'till', namespace: 'shop', uid: 'restored' },
    spec: {},
  })
  await world.run(10_000)
  expect(world.claim?.spec?.volumeName).toBe(volume)
  expect(kubernetes.objects.get(`persistentvolumes/${volume}`)?.spec?.claimRef).toMatchObject({
    uid: 'restored',
  })
})

it('no volume is reserved if its directory was deleted just before the restore', async () => {
  const { world, rewind } = await startCluster()
  rewind(new Map())
  world.host('d')?.directories.clear()
  await world.run(MINUTE)
  expect([...world.kubernetes.objects.keys()].filter((key) => /volumes|placement/.test(key))).toEqual([])
})

it('a claim that got an empty volume although one was reserved for it is pointed to the reserved directory', async () => {
  const { world, rewind } = await startCluster()
  const { kubernetes, volume, path } = world
  const annotations = { 'pv.kubernetes.io/provisioned-by': 'local-path' }
  const provision = (name: string) =>
    kubernetes.handle('PATCH', `/api/v1/persistentvolumes/${name}`, {
      metadata: { annotations },
      spec: { capacity: {} },
    })
  provision(volume)
  await world.run(10_000)
  rewind(new Map())
  await world.run(10_000)

  const reserved = defined(kubernetes.objects.get(`persistentvolumes/${volume}`))
  expect(reserved.spec).toMatchObject({ capacity: { storage: '1Pi' } })
  world.install(defined(world.host('d')), 0)
  const pod = { nodeName: 'd', volumes: [{ name: 'data', persistentVolumeClaim: { claimName: 'till' } }] }
  kubernetes.put('pods', { metadata: { name: 'till', namespace: 'shop' }, spec: pod })
  provision(world.volume)
  kubernetes.put('persistentvolumes', reserved)
  kubernetes.handle('PATCH', '/api/v1/persistentvolumeclaims/till', { spec: { volumeName: world.volume } })
  await world.run(MINUTE)

  const volumes = [...kubernetes.objects].filter(([key]) => key.startsWith('persistentvolumes/'))
  expect(volumes).toMatchObject([[`persistentvolumes/${world.volume}`, { spec: { local: { path } } }]])
  // The pod has the empty directory mounted, on the same machine.
  expect(world.podHost).toBeUndefined()
})

it('a snapshot from before a disaster recovery does not start the automatic restore again', async () => {
  const { world, during, submit, snapshot, rewind } = await startCluster()
  const objects = new Map([...snapshot()].filter(([key]) => !key.includes('placement')))
  for (const [key, object] of objects) {
    if (object.data?.record)
      objects.set(key, { ...object, data: { record: object.data.record.replaceAll('"first"', '"lost"') } })
  }
  rewind(objects)()
  for (const host of world.hosts) host.epoch = 2
  await during(Promise.resolve())
  expect([world.record?.cluster, world.record?.outcome]).toEqual(['first', null])
  expect(await during(submit({ kind: 'restore' }, true))).toContain('already has its data')
})

it('a restore from a directory is refused together with a time', async () => {
  const { world, during, submit } = await startCluster()
  await during(submit({ kind: 'move', to: 'c' }))
  const from = { machine: 'd', path: world.path }
  world.host('d')?.directories.set(from.path, { writtenAt: 0, bytes: 1 })
  for (const request of [
    { kind: 'move' },
    { kind: 'restore', at: 1 },
    { kind: 'restore', live: true },
  ] as const) {
    expect(await during(submit({ ...request, from }), 1_000)).toContain('only valid for a restore')
  }
})

describe('a single server', () => {
  /** Moves the volume from d to c, and restores the earlier objects. `onWrite` runs before each write of the server. */
  async function rewoundMove(onWrite: (request: string, world: World) => unknown = () => undefined) {
    const { world, during, submit, snapshot, rewind, takeOver } = await startCluster()
    const before = snapshot()
    await during(submit({ kind: 'move', to: 'c' }))
    rewind(before)

    const direct = takeOver()
    const request: typeof direct.api.request = async (method, path, body) => {
      if (method !== 'GET') await onWrite(`${method} ${path}`, world)
      return await direct.api.request(method, path, body)
    }
    return { world, direct, server: { ...direct, api: { ...direct.api, request } } }
  }

  it('asks the others before it records a restored volume, although no new epoch has begun', async () => {
    const { world, server } = await rewoundMove()
    await server.placements.local()
    world.host('b')?.placements.clear()
    for (const key of world.kubernetes.objects.keys())
      if (key.includes('placement')) world.kubernetes.objects.delete(key)
    await reconcilePlacements(server)
    expect([world.boundTo?.name, world.record?.left]).toEqual(['c', ['d']])
  })

  it('stops its repair when another server has taken it over', async () => {
    const { world, server } = await rewoundMove((request, { kubernetes }) => {
      if (!request.includes('muster-volume-')) return
      for (const [key, object] of kubernetes.objects)
        if (key.includes('placement')) kubernetes.put('configmaps', object)
    })
    expect(await reconcilePlacements(server)).toMatchObject({ hadWork: true, problems: [] })
    expect(world.boundTo?.name).toBe('d')
  })

  it('deletes a pod that the scheduler has placed on the old machine during the repair', async () => {
    const spec = { nodeName: 'd', volumes: [{ name: 'data', persistentVolumeClaim: { claimName: 'till' } }] }
    const { world, server } = await rewoundMove((request, { kubernetes }) => {
      if (request === 'POST /api/v1/persistentvolumes')
        kubernetes.put('pods', { metadata: { name: 'till' }, spec })
    })
    await reconcilePlacements(server)
    expect([world.boundTo?.name, world.podHost]).toEqual(['c', undefined])
  })

  it('does not end a job that was requested after it had read the volume', async () => {
    const id = '00000000-0000-4000-8000-000000000001'
    let isRequested = false
    const { world, direct, server } = await rewoundMove(async (request) => {
      if (!request.includes('muster-placement-') || isRequested) return
      isRequested = true
      const volume = defined((await readInventory(direct.api)).volumes[0])
      const order = {
        id,
        kind: 'save',
        step: 'ordered',
        by: 'a',
        at: 0,
        cluster: '',
        to: 'c',
        snapshot: null,
        progress: '',
      } as const
      await changeRecord(direct, volume, () => ({ order: { ...order, object: volume.object } }))
    })
    await reconcilePlacements(server)
    expect([world.record?.order?.id, world.record?.outcome]).toEqual([id, null])
  })

  it('forgets the restored record’s backup if the claim’s newest data is in another directory', async () => {
    const { world, server } = await rewoundMove()
    for (const { placements } of world.hosts.slice(0, 3))
      placements.set(CLAIM, { ...defined(placements.get(CLAIM)), path: '/other' })
    expect(world.record?.backup).not.toBeNull()
    await reconcilePlacements(server)
    expect(world.record?.backup).toBeNull()
  })

  it('finishes an interrupted repair, although the directory has turned out to be missing since', async () => {
    let hasFailed = false
    const { world, server } = await rewoundMove((request) => {
      if (hasFailed || request !== 'POST /api/v1/persistentvolumes') return
      hasFailed = true
      throw new Error('the API is down')
    })
    world.kubernetes.objects.clear()
    await reconcilePlacements(server)
    await reconcilePlacements({ ...server, call: async () => 'missing' as never })
    expect(world.boundTo?.name).toBe('c')
  })

  it('reserves a volume whose directory was never backed up', async () => {
    const { world, server } = await rewoundMove()
    world.kubernetes.objects.clear()
    await reconcilePlacements(server)
    expect(world.boundTo?.name).toBe('c')
  })

  it('stores no placement for a job whose lease it has lost, and ignores the placements of another cluster', async () => {
    const server = (await startCluster()).takeOver()
    const volume = defined((await readInventory(server.api)).volumes[0])
    await expect(
      commitPlacement(server, volume, 'c', () => Promise.reject(new Error('lost'))),
    ).rejects.toThrow('lost')
    expect((await readPlacement(server.api, 'first', CLAIM)).placement?.machine).toBe('d')
    expect((await readPlacement(server.api, 'second', CLAIM)).placement).toBeNull()
  })

  it('recreates a PersistentVolume that names another path on the right machine', async () => {
    const { api } = (await startCluster()).takeOver()
    const { object } = defined((await readInventory(api)).volumes[0])
    await bindVolume(
      api,
      withDirectory(object, 'd', { machine: 'd', path: '/other' }),
      'd',
      'd',
      async () => undefined,
    )
    expect((await readInventory(api)).volumes).toMatchObject([{ path: '/other' }])
  })

  it('does not list a PersistentVolume whose claim is bound to another one', async () => {
    const { api } = (await startCluster()).takeOver()
    await api.request('PATCH', '/api/v1/persistentvolumeclaims/till', { spec: { volumeName: 'other' } })
    expect((await readInventory(api)).volumes).toEqual([])
  })
})
