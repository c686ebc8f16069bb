/** Runs the real restores, moves and backups in the simulated world of sim/volumes, with one fault in each scenario. */

import { describe, expect, it } from 'vitest'
import { nodeObjectOf } from '../../../sim/volumes/targets.ts'
import { BUCKET, CLAIM, FULL_BYTES, MINUTE } from '../../../sim/volumes/world.ts'
import { copyOffSite } from '../../../src/features/volumes/backup-server/back-up.ts'
import { submitVolumeRequest } from '../../../src/features/volumes/backup-server/submit-request.ts'
import { NoResponseError } from '../../../src/features/volumes/calls.ts'
import { requestSchema, type VolumeRequest } from '../../../src/features/volumes/core/listing.ts'
import { BACKUP_ANNOTATION } from '../../../src/features/volumes/core/policy.ts'
import type { VolumeRecord } from '../../../src/features/volumes/core/record.ts'
import { recordName } from '../../../src/features/volumes/kubernetes/records.ts'
import { discardCopy } from '../../../src/features/volumes/leftovers.ts'
import { IncompleteListing } from '../../../src/features/volumes/restic.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api-error.ts'
import { defined } from '../../defined.ts'
import { localVolume } from '../../host/observe/health/kubernetes.ts'
import { clusterWithApp } from './simulated-cluster.ts'

const { signal } = new AbortController()

/** Forms a cluster whose app runs on the agent d, and has a backup on the server a and in the bucket. */
async function startCluster() {
  const { world, server, servers } = await clusterWithApp('d')
  const { kubernetes } = world

  /** Runs the world for some minutes, and returns the result of `work` or its error message. */
  async function during<T>(work: Promise<T>, minutes = 1): Promise<T | string> {
    const settled = work.catch((error: Error) => error.message)
    await world.run(minutes * MINUTE)
    expect(world.violation).toBeNull()
    return await settled
  }

  return {
    world,
    server,
    servers,
    during,
    agent: defined(world.host('d')),
    order: (request: Partial<VolumeRequest>, minutes = 2) =>
      during(submitVolumeRequest(server, requestSchema.parse({ claim: CLAIM, ...request }), signal), minutes),

    /** Passes each server's calls with this name through `change`. */
    intercept(name: string, change: (call: () => Promise<unknown>) => Promise<unknown>): void {
      for (const each of servers) {
        const original = each.call
        const call = (...args: Parameters<typeof original>) =>
          args[1] === name ? change(() => original(...args)) : original(...args)
        Object.assign(each, { call })
      }
    },

    setMetadata(key: string, metadata: object): void {
      const object = defined(kubernetes.objects.get(key))
      kubernetes.put(defined(key.split('/')[0]), { ...object, metadata: { ...object.metadata, ...metadata } })
    },

    setRecord(fields: Partial<VolumeRecord>): void {
      const { metadata } = defined(kubernetes.objects.get(`configmaps/${recordName(world.volume)}`))
      kubernetes.put('configmaps', {
        metadata,
        data: { record: JSON.stringify({ ...world.record, ...fields }) },
      })
    },

    /** Adds the volume of another claim, which has the same path as the app's volume. */
    addNamesake(machine: string): void {
      const volume = localVolume('other', machine)
      volume.spec.local.path = world.path
      kubernetes.put('persistentvolumes', volume)
      kubernetes.put('persistentvolumeclaims', {
        metadata: { name: 'other', namespace: 'shop', annotations: { [BACKUP_ANNOTATION]: 'none' } },
      })
    },

    setUnready(...names: string[]): void {
      for (const { api } of servers) {
        const { request, nodes } = api
        api.nodes = async () =>
          (await nodes()).map((node) => ({ ...node, ready: !names.includes(node.name) }))
        const items = world.hosts.map(({ name }) => nodeObjectOf({ name, ready: !names.includes(name) }))
        api.request = async (method, path, ...rest) =>
          path.startsWith('/api/v1/nodes?') ? JSON.stringify({ items }) : request(method, path, ...rest)
      }
    },
  }
}
type Cluster = Awaited<ReturnType<typeof startCluster>>

/** The world itself checks that a running app has all of its writes. */
function expectUndone({ world, agent }: Cluster, reason: string, verdict = 'its data is as before'): void {
  expect(world.record).toMatchObject({
    order: null,
    outcome: { ok: false, message: expect.stringContaining(`${verdict}: ${reason}`) },
  })
  expect([world.boundTo, world.podHost]).toEqual([agent, agent])
  expect(world.hosts.flatMap(({ incoming }) => [...incoming.values()])).toEqual([])
}

describe('a restore or move is refused before it changes anything', () => {
  it.for<[string, Partial<VolumeRequest>, (cluster: Cluster) => void, string]>([
    [
      'no controller would recreate the pod',
      { kind: 'restore' },
      ({ setMetadata }) => setMetadata('pods/till', { ownerReferences: [] }),
      'has no controller',
    ],
    ['the volume is already on the target', { kind: 'move', to: 'd' }, () => undefined, 'already on d'],
    ['the target does not exist', { kind: 'restore', to: 'x' }, () => undefined, 'no machine is called x'],
    [
      'another volume has the same path on the target',
      { kind: 'restore', to: 'c' },
      ({ addNamesake }) => addNamesake('c'),
      'for the volume of shop/other',
    ],
    [
      'the target is not ready',
      { kind: 'move', to: 'c' },
      ({ setUnready }) => setUnready('c'),
      'c is not ready',
    ],
    [
      'no other machine is ready',
      { kind: 'move' },
      ({ setUnready }) => setUnready('a', 'b', 'c'),
      'no other machine can take the volume',
    ],
    [
      'the volume awaits disaster recovery',
      { kind: 'move', to: 'c' },
      ({ setRecord, server }) => setRecord({ cluster: 'lost', triedAt: server.clock.now() }),
      'has not been restored yet',
    ],
    [
      'another job ends while the backups are listed',
      { kind: 'restore' },
      ({ intercept, setRecord }) =>
        intercept('backups', (call) => {
          setRecord({ outcome: { id: 'other', ok: true, message: '', hint: '' } })
          return call()
        }),
      'finished while this command was being prepared',
    ],
  ])('if %s', async ([, request, prepare, message]) => {
    const cluster = await startCluster()
    const volume = () => cluster.world.kubernetes.objects.get(`persistentvolumes/${cluster.world.volume}`)
    const before = volume()
    prepare(cluster)

    expect(await cluster.order(request, 1)).toContain(message)
    expect([cluster.world.record?.order, volume()]).toEqual([null, before])
  })
})

describe('a restore is undone, and the app continues with its data,', () => {
  it('if a pod does not terminate within ten minutes', async () => {
    const cluster = await startCluster()
    cluster.setMetadata('pods/till', { finalizers: ['stuck'] })
    await cluster.order({ kind: 'restore' }, 12)
    expectUndone(cluster, 'the pod till on d did not terminate in time')
  })

  it('if the machine cannot put the restored directory in place', async () => {
    const cluster = await startCluster()
    cluster.intercept('swap', () => Promise.reject(new Error('the disk is read-only')))
    await cluster.order({ kind: 'restore' })
    expectUndone(cluster, 'the disk is read-only', `${CLAIM} failed`)
  })

  it('if the server’s repository disappears after the backup was chosen', async () => {
    const cluster = await startCluster()
    cluster.intercept('clear', (call) => {
      cluster.world.repositories.delete('a')
      return call()
    })
    await cluster.order({ kind: 'restore' })
    expectUndone(cluster, 'a no longer has the backup')
  })

  it('if the chosen backup disappears from the bucket', async () => {
    const cluster = await startCluster()
    for (const server of 'abc') cluster.world.repositories.delete(server)
    cluster.intercept('clear', (call) => {
      cluster.world.repositories.set(BUCKET, [])
      return call()
    })
    await cluster.order({ kind: 'restore' })
    expectUndone(cluster, 'bucket no longer has the backup')
  })
})

it('a move is undone if the target does not answer the request to put the data in place', async () => {
  const cluster = await startCluster()
  cluster.intercept('swap', () => Promise.reject(new NoResponseError('c')))
  await cluster.order({ kind: 'move', to: 'c' })
  expectUndone(cluster, 'c does not answer')
})

it('a restore in place is completed, not undone, if the response to its directory swap is lost', async () => {
  const { world, agent, intercept, order } = await startCluster()
  let swaps = 0
  intercept('swap', async (call) => {
    const aside = await call()
    swaps += 1
    if (swaps === 1) throw new NoResponseError('d')
    return aside
  })

  await order({ kind: 'restore' })
  expect([swaps, world.record?.outcome?.ok, world.podHost]).toEqual([2, true, agent])
})

it('a restore runs once if Kubernetes stores its request, but the response is lost', async () => {
  const { world, server, order } = await startCluster()
  const { api } = server
  const { request } = api
  api.request = async (method, path, body) => {
    const response = await request(method, path, body)
    if (method !== 'PATCH') return response
    api.request = request
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_UNREACHABLE', 'the response was lost', null)
  }

  const planned = await order({ kind: 'restore' })
  expect(planned).toMatchObject({ id: world.record?.outcome?.id })
  expect(world.record?.outcome?.ok).toBe(true)
  expect(world.trace.filter((line) => line.includes('volume.order-ended'))).toHaveLength(1)
})

it('a readable backup is restored from the bucket, with a warning, even if other backups are unreadable', async () => {
  const { world, servers, order } = await startCluster()
  for (const server of 'abc') world.repositories.delete(server)
  for (const { tools } of servers) {
    const list = tools.listSnapshots
    tools.listSnapshots = async (...args) => {
      throw new IncompleteListing('a snapshot is truncated', await list(...args))
    }
  }

  expect(await order({ kind: 'restore' })).toMatchObject({
    backup: { place: BUCKET },
    warnings: [expect.stringContaining('a snapshot is truncated')],
  })
  expect(world.record?.outcome?.ok).toBe(true)
})

it('a move without rsync goes through a backup, and loses no write', async () => {
  const { world, agent, order } = await startCluster()
  world.hasRsync = false
  await order({ kind: 'move', to: 'c' }, 3)
  expect(world.record?.outcome).toMatchObject({
    ok: true,
    message: expect.stringContaining('rsync is not installed'),
  })
  expect([world.podHost?.name, agent.directories.size]).toEqual(['c', 0])
})

it('a former machine’s directory is not set aside if another volume uses that path there', async () => {
  const { world, addNamesake, setRecord } = await startCluster()
  const former = defined(world.host('c'))
  former.directories.set(world.path, { writtenAt: 0, bytes: FULL_BYTES })
  addNamesake('c')
  setRecord({ left: ['c'] })

  await world.run(MINUTE)
  expect([world.record?.left, former.directories.size]).toEqual([[], 1])
})

it('a directory that was set aside cannot be discarded while a restore of its volume runs', async () => {
  const { world, server, during, order, setMetadata } = await startCluster()
  setMetadata('pods/till', { finalizers: ['stuck'] })
  await order({ kind: 'restore' }, 1)

  const copy = { machine: 'd', path: `${world.path}.aside-20261220T073018.000Z` }
  const discarding = discardCopy(server, () => expect.fail('the machine was asked'), copy, signal)
  expect(await during(discarding)).toContain('while a backup, restore or move job is running on shop/till')
})

it.for([
  ['missing', 'd has no directory'],
  ['unknown', 'is not the directory that was saved before'],
])('a volume whose directory is %s keeps its earlier backup as the newest', async ([state, message = '']) => {
  const { world, intercept, order } = await startCluster()
  intercept('look', async () => state)
  await order({ kind: 'save' })
  expect(world.record?.outcome).toMatchObject({ ok: false, message: expect.stringContaining(message) })
  expect(world.snapshots).toHaveLength(1)
})

it('a volume keeps its earlier backup as the newest if its machine reports a backup without uploading it', async () => {
  const { world, servers, order } = await startCluster()
  const before = defined(world.record?.backup)
  for (const { tools } of servers) {
    tools.lend = async (repository, { signal }, job) => ({
      given: await job(repository, signal),
      snapshot: null,
    })
  }

  await order({ kind: 'save' })
  expect(world.record).toMatchObject({
    backup: before,
    outcome: { ok: false, message: expect.stringContaining('d did not upload a backup') },
  })
})

describe('a requested backup of a claim whose backups are disabled', () => {
  const disable = ({ setMetadata }: Cluster): void =>
    setMetadata(`persistentvolumeclaims/${CLAIM.split('/')[1]}`, {
      annotations: { [BACKUP_ANNOTATION]: 'none' },
    })

  it('is refused', async () => {
    const cluster = await startCluster()
    disable(cluster)
    expect(await cluster.order({ kind: 'save' })).toContain('backups are disabled')
    expect(cluster.world.snapshots).toHaveLength(1)
  })

  it('fails if they are disabled just after the request', async () => {
    const cluster = await startCluster()
    const { api } = cluster.server
    const { request } = api
    api.request = (method, path, body) => {
      if (method === 'PATCH') disable(cluster)
      return request(method, path, body)
    }

    await cluster.order({ kind: 'save' })
    expect(cluster.world.record?.outcome).toMatchObject({
      ok: false,
      message: expect.stringContaining('disables its backups'),
    })
    expect(cluster.world.snapshots).toHaveLength(1)
  })
})

it('the bucket does not count as up to date if the server’s own repository has lost the newest backup', async () => {
  const { world, servers, during } = await startCluster()
  world.repositories.delete('a')
  const volume = { name: world.volume, claim: CLAIM, record: world.record }
  const work = { signal, isUrgent: false, report: () => undefined }

  expect(await during(copyOffSite(defined(servers[0]), volume, [], work))).toMatchObject({
    copies: [
      { place: 'a' },
      { place: BUCKET, fault: { message: 'a no longer has the volume’s newest backup' } },
    ],
  })
  expect(world.repositories.get(BUCKET)).toHaveLength(1)
})

describe('after disaster recovery, a volume', () => {
  it('is not restored if its machine has joined with the data', async () => {
    const { world, agent } = await startCluster()
    world.cluster = 'second'
    await world.run(2 * MINUTE)
    expect(world.record).toMatchObject({ cluster: 'second', outcome: null, fault: null })
    expect([world.violation, world.podHost, world.restored.size]).toEqual([null, agent, 0])
  })

  it('is restored only when all machines are ready for pods', async () => {
    const { world, servers, setUnready } = await startCluster()
    const lists = servers.map(({ api }) => ({ api, nodes: api.nodes }))
    world.hosts.pop()
    world.kubernetes.objects.delete('pods/till')
    world.cluster = 'second'
    setUnready('c')
    await world.run(MINUTE)
    expect(world.record).toMatchObject({
      order: null,
      fault: { message: expect.stringContaining('the node c') },
    })
    expect(world.record?.restoreFailedIn).toBeUndefined()

    for (const { api, nodes } of lists) api.nodes = nodes
    await world.run(2 * MINUTE)
    expect(world.record).toMatchObject({ cluster: 'second', outcome: { ok: true } })
  })
})
