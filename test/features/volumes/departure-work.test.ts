/** Checks the conditions of a leaving machine's last backups and handovers, and of the copies between servers. */
import { describe, expect, it, vi } from 'vitest'
import type { Departure } from '../../../src/core/membership/departure-data.ts'
import {
  describeDepartingVolumes,
  saveDepartingVolumes,
} from '../../../src/features/volumes/backup-server/departure.ts'
import { copyToSecondServer } from '../../../src/features/volumes/backup-server/second-copy.ts'
import { OlderReleaseError } from '../../../src/features/volumes/calls.ts'
import type { Machine } from '../../../src/features/volumes/core/record.ts'
import { writePairings } from '../../../src/features/volumes/kubernetes/pairings.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api-error.ts'
import { localVolume } from '../../host/observe/health/kubernetes.ts'
import { backupOn, CLAIM, savedOn } from './backup-fixtures.ts'
import { idleServer, orderOf, outcomeOf, TILL_PATH } from './idle-server.ts'
import { PAIRING } from './pairing-fixtures.ts'

const { signal } = new AbortController()
const JOB = { signal, isUrgent: true, report: () => undefined }
const leaving = (name: string, kind = 'remove') =>
  ({ kind, node: name, name, isReachable: true }) as Departure
const backup = (server: string, at: number, volume = 'pvc-till') => ({ ...backupOn(server, at), volume })

/** Polls do not wait, and deadlines never expire. */
function serverWithPeers(replies: Record<string, (peer: Machine) => unknown> = {}) {
  const cluster = idleServer()
  const defaults: Record<string, unknown> = {
    repositories: [],
    directories: { setAside: [], unclaimed: [] },
    standbyCopies: [],
    snapshots: [],
    backups: { backups: [], silent: [] },
    replicate: { snapshots: [], copy: null, failure: null },
  }
  const sleep = vi.fn(async (): Promise<void> => {
    if (sleep.mock.calls.length > 20) throw new Error('the job never ends')
  })
  Object.assign(cluster.server.clock, {
    sleep: (ms: number) => (ms > 1_000 ? new Promise(() => undefined) : sleep()),
  })
  Object.assign(cluster.server, {
    call: async (peer: Machine, name: string) => replies[name]?.(peer) ?? defaults[name] ?? null,
  })
  return cluster
}

it.for([
  ['d', 1],
  ['c', 0],
] as const)(
  'a volume on %s that muster cannot back up counts %i times when d leaves',
  async ([on, count]) => {
    const { server, kubernetes, putClaim } = serverWithPeers()
    const volume = localVolume('raw', on)
    kubernetes.put('persistentvolumes', { ...volume, spec: { ...volume.spec, volumeMode: 'Block' } })
    putClaim('raw')

    const data = await describeDepartingVolumes(server, leaving('d'), signal)
    expect(data.filter(({ state }) => state === 'at-risk')).toHaveLength(count)
  },
)

it.for([
  ['is released, and is retained', 'Released', 'Retain', 1],
  ['is released, and is about to be deleted', 'Released', 'Delete', 0],
] as const)(
  'a volume that %s counts accordingly when its machine leaves',
  async ([, phase, policy, count]) => {
    const { server, kubernetes } = serverWithPeers()
    const volume = localVolume('old', 'd')
    kubernetes.put('persistentvolumes', {
      ...volume,
      spec: { ...volume.spec, persistentVolumeReclaimPolicy: policy },
      status: { phase },
    })

    const data = await describeDepartingVolumes(server, leaving('d'), signal)
    expect(data.filter(({ state }) => state === 'at-risk')).toHaveLength(count)
  },
)

it.for([
  ['no claim has ever used', undefined, 0],
  ['is reserved for a claim', { namespace: 'shop', name: 'old' }, 1],
] as const)(
  'an available volume that %s counts accordingly when its machine leaves',
  async ([, claimRef, count]) => {
    const { server, kubernetes } = serverWithPeers()
    const volume = localVolume('old', 'd')
    kubernetes.put('persistentvolumes', {
      ...volume,
      spec: { ...volume.spec, claimRef },
      status: { phase: 'Available' },
    })

    const data = await describeDepartingVolumes(server, leaving('d'), signal)
    const atRisk = data.filter(({ state }) => state === 'at-risk')
    expect(atRisk).toHaveLength(count)
    for (const { message } of atRisk) expect(message).toContain(volume.spec.local.path)
  },
)

describe('the standby copy on a leaving machine', () => {
  const standbyCopies = () => [{ path: TILL_PATH, source: 'pairing directory' }]

  it.for([
    ['stops a removal if the volume’s machine is unreachable', 'remove', 'd', ['pairing directory'], 1],
    ['stops a removal if the volume’s machine answers, but has lost the data', 'remove', '', [], 1],
    [
      'does not stop a removal if the volume’s machine has newer data',
      'remove',
      '',
      ['pairing directory'],
      0,
    ],
    ['does not stop a demotion', 'demote', 'd', [], 0],
  ] as const)('%s', async ([, kind, unreachable, ancestry, count]) => {
    const { server, setUnreachable } = serverWithPeers({ standbyCopies, ancestry: () => ancestry })
    setUnreachable(unreachable)

    const data = await describeDepartingVolumes(server, leaving('b', kind), signal)
    expect(data.map(({ state, message }) => `${state}: ${message.split(',')[0]}`)).toEqual(
      Array(count).fill(`at-risk: b has a standby copy of ${CLAIM}`),
    )
  })

  it.for([
    ['b', ['unknown']],
    ['c', []],
  ] as const)('is unknown on muster 0.10.0 only if the machine is a standby (%s)', async ([name, states]) => {
    const { server } = serverWithPeers({ standbyCopies: () => Promise.reject(new OlderReleaseError(name)) })
    await writePairings(server.api, null, [PAIRING])
    const data = await describeDepartingVolumes(server, leaving(name), signal)
    expect(data.map(({ state }) => state)).toEqual(states)
  })
})

it.for([
  ['remove', true],
  ['replace', true],
  ['reset', true],
  ['erase', true],
  ['demote', false],
] as const)('%s stops for directories that may be the only copy: %s', async ([kind, stops]) => {
  const { server } = serverWithPeers({
    directories: () => ({
      setAside: [
        { path: '/failover', origin: { reason: 'failover' } },
        { path: '/moved', origin: { reason: 'move' } },
        { path: '/old' },
      ],
      unclaimed: [{ path: '/unclaimed' }],
    }),
  })
  const data = await describeDepartingVolumes(server, leaving('c', kind), signal)
  const paths =
    kind === 'erase' ? ['/failover', '/moved', '/old', '/unclaimed'] : ['/failover', '/old', '/unclaimed']
  expect(data).toMatchObject(
    (stops ? paths : []).map((path) => ({ state: 'at-risk', message: expect.stringContaining(` ${path}`) })),
  )
})

it('a volume that muster backs up is not also named as unsupported if another volume is', async () => {
  const { server, kubernetes, putClaim } = serverWithPeers()
  const volume = localVolume('raw', 'd')
  kubernetes.put('persistentvolumes', { ...volume, spec: { ...volume.spec, volumeMode: 'Block' } })
  putClaim('raw')
  expect(await describeDepartingVolumes(server, leaving('d'), signal)).toHaveLength(2)
})

it('a departure with nothing to hand over reads the machine’s state only once', async () => {
  const repositories = vi.fn(() => [])
  const { server } = serverWithPeers({ repositories })
  expect(await saveDepartingVolumes(server, leaving('c'), JOB)).toEqual([])
  expect(repositories).toHaveBeenCalledOnce()
})

describe('the last backup', () => {
  it('is not attempted if no server is ready', async () => {
    const { server, state } = serverWithPeers()
    state.view = { ...state.view, machines: state.view.machines.map((one) => ({ ...one, isReady: false })) }
    expect(await saveDepartingVolumes(server, leaving('d'), JOB)).toMatchObject([
      { state: 'at-risk', message: expect.stringContaining('no server is ready') },
    ])
  })

  it('does not replace a job that has just started', async () => {
    const cluster = serverWithPeers({
      wake: (): void => void (cluster.record() ?? cluster.putRecord({ order: orderOf() })),
    })

    const data = await saveDepartingVolumes(cluster.server, leaving('d'), JOB)
    expect(cluster.record()?.order).toMatchObject({ id: orderOf().id })
    expect(data.at(-1)?.message).toContain('is in progress')
  })

  it('is not stored again if it has finished before a lost response is retried', async () => {
    const { server, putRecord, record } = serverWithPeers()
    const request = server.api.request.bind(server.api)
    let isLost = true
    Object.assign(server.api, {
      async request(...args: Parameters<typeof request>) {
        const response = await request(...args)
        const id = record()?.order?.id
        if (id === undefined || !isLost) return response
        isLost = false
        putRecord({ outcome: outcomeOf(id, false) })
        throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'conflict', 409)
      },
    })

    await saveDepartingVolumes(server, leaving('d'), JOB)
    expect(record()).toMatchObject({ order: null, outcome: { ok: false } })
  })
})

describe('a handover', () => {
  it.for([
    ['the newest backup', backup('b', 2), ['c', 'a', 'b']],
    ['an older backup', backup('b', 1), ['c']],
    ['a backup of another volume', backup('b', 2, 'pvc-other'), ['c']],
  ] as const)('of %s updates the record accordingly', async ([, copy, servers]) => {
    const { server, putRecord, record } = serverWithPeers({
      repositories: () => [CLAIM],
      snapshots: () => [backup('c', 2)],
      replicate: () => ({ snapshots: [copy], copy: null, failure: null }),
    })
    putRecord(savedOn('c', 2))

    await saveDepartingVolumes(server, leaving('c', 'demote'), JOB)
    expect(record()?.storedOn).toEqual({ at: 2, servers })
  })

  it('does not rewrite a record for which it has no copy', async () => {
    const { server, putRecord, record } = serverWithPeers({ repositories: () => [CLAIM] })
    putRecord({ ...savedOn('c', 2), storedOn: undefined })
    await saveDepartingVolumes(server, leaving('c', 'demote'), JOB)
    expect(record()?.storedOn).toBeUndefined()
  })

  it('stays pending after three rounds if the leaving server keeps making backups', async () => {
    let rounds = 0
    const cluster = serverWithPeers({
      repositories: () => (rounds < 10 ? [CLAIM] : []),
      snapshots: (): void => cluster.putRecord(savedOn('c', ++rounds)),
    })
    const data = await saveDepartingVolumes(cluster.server, leaving('c', 'demote'), JOB)
    expect([rounds, data]).toMatchObject([3, [{ state: 'pending' }]])
  })
})

it.for([
  ['is unreachable and had it', 'b', { at: 2, servers: ['a', 'b'] }, ['a', 'b']],
  ['is unreachable and had only an older backup', 'b', { at: 1, servers: ['a', 'b'] }, ['a']],
  ['is unreachable and never had it', 'b', { at: 2, servers: ['a'] }, ['a']],
  ['no longer lists it', '', { at: 2, servers: ['a', 'b'] }, ['a']],
] as const)(
  'the record of the newest backup is right about a server that %s',
  async ([, off, known, servers]) => {
    const cluster = serverWithPeers({
      backups: ({ id }) => (id === 'a' ? { backups: [backup('a', 2)], silent: [] } : undefined),
    })
    cluster.setUnreachable(off)
    cluster.putRecord({ ...savedOn('a', 2), storedOn: { at: known.at, servers: [...known.servers] } })

    await copyToSecondServer(
      cluster.server,
      { name: 'pvc-till', claim: CLAIM, record: cluster.record() },
      JOB,
    )
    expect(cluster.record()?.storedOn).toEqual({ at: 2, servers })
  },
)
