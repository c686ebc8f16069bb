/** Checks the conditions under which muster sets a directory aside, or gives up on one. */
import { describe, expect, it, vi } from 'vitest'
import { runJob } from '../../../src/features/volumes/backup-server/run-job.ts'
import { placedOn } from '../../../src/features/volumes/core/placement.ts'
import { departingVolumes, membersAfterDeparture } from '../../../src/features/volumes/departing-volumes.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { repairPlacement } from '../../../src/features/volumes/placement/repair.ts'
import { PlacementReplicas } from '../../../src/features/volumes/placement/replicas.ts'
import { localVolume } from '../../host/observe/health/kubernetes.ts'
import { CLAIM, viewOf } from './backup-fixtures.ts'
import { idleServer, orderOf, TILL, TILL_PATH } from './idle-server.ts'

const { signal } = new AbortController()
const FACTS = {
  placement: null,
  onDisk: null,
  isRepairing: false,
  epoch: 1,
  cluster: 'ours',
  claim: null,
  volume: null,
  otherStorage: null,
  objects: new Map(),
  version: null,
}
const ON_D = placedOn('d', { claim: CLAIM, machine: 'd', path: TILL_PATH, object: TILL }, FACTS)
const EMPTY_PLAN = { settings: { distribution: 'k3s' }, datastore: { clusterId: null, remains: null } }
const PLAN = { ...EMPTY_PLAN, datastore: { clusterId: 'ours' } }

it.for([
  ['is set aside if another volume has that path on another machine', 'b', TILL_PATH, 'a', true],
  ['is set aside if another volume has another path there', 'c', '/storage/other', 'a', true],
  ['stays if another volume uses it', 'c', TILL_PATH, 'a', false],
  ['stays if another volume is moving into it', 'b', TILL_PATH, 'c', false],
] as const)('the former directory of a volume %s', async ([, machine, path, to, isRetired]) => {
  const { server, state, kubernetes, putClaim, putRecord } = idleServer()
  const object = localVolume('other', machine)
  object.spec.local.path = path
  kubernetes.put('persistentvolumes', object)
  putClaim('other')
  putRecord({ order: orderOf({ kind: 'move', to, object }) }, 'other')
  putRecord({ left: ['c'] })
  const calls: string[] = []
  state.before = (call) => void calls.push(call)

  const { volumes } = await readInventory(server.api)
  for (const volume of volumes.filter(({ claim }) => claim === CLAIM))
    await runJob(server, 'retire', [volume], signal)
  expect(calls.includes('retire')).toBe(isRetired)
})

it.for([
  ['its machine lacks the directory', '', {}, true],
  ['its machine is unreachable', 'd', {}, false],
  ['an interrupted repair has found the directory', '', { isRepairing: true, placement: ON_D }, false],
  ['the interrupted repair was of another placement', '', { isRepairing: true }, true],
  ['no repair of the stored placement has begun', '', { placement: ON_D }, true],
] as const)('whether a repair gives up on a volume if %s', async ([, off, facts, isDeleted]) => {
  const { server, kubernetes, setUnreachable } = idleServer()
  kubernetes.objects.delete('persistentvolumes/pvc-till')
  Object.assign(server, { call: async () => 'missing' })
  setUnreachable(off)

  const { placement } = await repairPlacement(server, ON_D, { ...FACTS, ...facts })
  expect(placement.isDeleted).toBe(isDeleted)
})

it('a repair does not take a machine that has left the cluster for one that lacks the directory', async () => {
  const { server, kubernetes } = idleServer()
  kubernetes.objects.delete('persistentvolumes/pvc-till')
  expect((await repairPlacement(server, { ...ON_D, machine: 'x' }, FACTS)).placement.isDeleted).toBe(false)
})

it('a repair does not bring back a deleted claim’s volume whose directory still exists', async () => {
  const { server, kubernetes } = idleServer()
  kubernetes.objects.delete('persistentvolumes/pvc-till')
  const { placement } = await repairPlacement(server, { ...ON_D, isDeleted: true }, FACTS)
  expect([placement.isDeleted, kubernetes.objects.has('persistentvolumes/pvc-till')]).toEqual([true, false])
})

it('a placement is not published if no server is known', async () => {
  const replicas = new PlacementReplicas({ view: () => viewOf('a', { machines: [] }) } as never)
  await expect(replicas.publish(ON_D)).rejects.toThrow('only 0 of 0 servers')
})

describe('the departure of a machine', () => {
  it.for([
    [null, ['a server', 'b server']],
    [{ kind: 'upgrade', node: 'b' }, ['a server', 'b server']],
    [{ kind: 'remove', node: 'b' }, ['a server']],
    [{ kind: 'remove', node: 'b', why: 'demoted' }, ['a server', 'b agent']],
  ] as const)('with the lock %j leaves the members %j', ([lock, expected]) => {
    const members = ['a', 'b'].map((id) => ({ id, role: 'server' }))
    const after = membersAfterDeparture(members as never, lock as never)
    expect(after.map(({ id, role }) => `${id} ${role}`)).toEqual(expected)
  })

  const owner = (known: object, distribution = 'k3s', plan: object | null = PLAN) =>
    departingVolumes(
      { settings: () => ({ distribution }), driver: { plan: () => plan } } as never,
      { withServer: vi.fn().mockRejectedValue(new Error('no API')), lastSeen: null, ...known } as never,
    )
  const outcomeOf = (data: ReturnType<typeof owner>, kind: string) =>
    Promise.resolve(data.departingData?.({ kind } as never, signal)).then(
      () => 'continues',
      () => 'stops',
    )

  it.for([
    ['reset', {}, 'continues'],
    ['reset', { lastSeen: {} }, 'stops'],
    ['remove', {}, 'stops'],
    ['remove', { hadNoVolumes: true }, 'continues'],
    ['erase', { hadNoVolumes: true }, 'stops'],
  ] as const)('by %s without Kubernetes’ API, knowing %j, %s', async ([kind, known, outcome]) => {
    expect(await outcomeOf(owner(known), kind)).toBe(outcome)
  })

  it.for([
    ['runs no Kubernetes', 'none', PLAN],
    ['has not formed', 'k3s', null],
    ['has no datastore yet', 'k3s', EMPTY_PLAN],
  ] as const)('needs no API if the cluster %s', async ([, distribution, plan]) => {
    expect(await outcomeOf(owner({}, distribution, plan), 'erase')).toBe('continues')
  })
})
