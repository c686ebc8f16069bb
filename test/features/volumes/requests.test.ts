/** Checks each condition under which a server accepts or refuses a backup, restore or move. */
import { describe, expect, it } from 'vitest'
import { submitVolumeRequest } from '../../../src/features/volumes/backup-server/submit-request.ts'
import { requestSchema, type VolumeRequest } from '../../../src/features/volumes/core/listing.ts'
import { BACKUP_ANNOTATION } from '../../../src/features/volumes/core/policy.ts'
import type { StoredVolumeRequest } from '../../../src/features/volumes/core/record.ts'
import { localVolume } from '../../host/observe/health/kubernetes.ts'
import { backupOn, CLAIM, savedOn } from './backup-fixtures.ts'
import { type IdleServer, idleServer, orderOf, outcomeOf, TILL, TILL_PATH } from './idle-server.ts'

type Prepare = (cluster: IdleServer) => void
type Request = Partial<VolumeRequest> & { isAutomatic?: boolean }

const { signal } = new AbortController()
const SAVE = { kind: 'save' } as const
const RESTORE = { kind: 'restore' } as const
const MOVE = { kind: 'move', to: 'c' } as const
const RECOVER = { kind: 'restore', isAutomatic: true } as const
const from = { machine: 'd', path: `${TILL_PATH}.aside` }

function submit({ isAutomatic, ...request }: Request, ...steps: Prepare[]) {
  const cluster = idleServer()
  for (const step of steps) step(cluster)
  const parsed = requestSchema.parse({ claim: CLAIM, ...request })
  return { ...cluster, planned: submitVolumeRequest(cluster.server, parsed, signal, isAutomatic) }
}

const running =
  (order: Partial<StoredVolumeRequest>): Prepare =>
  (cluster) =>
    cluster.putRecord({ order: orderOf(order) })
const unreachable =
  (names: string): Prepare =>
  (cluster) =>
    cluster.setUnreachable(names)
const barePodOn =
  (machine?: string): Prepare =>
  (cluster) =>
    cluster.putPod(machine)
const withNodes =
  (nodes: Record<string, object>): Prepare =>
  ({ state }) =>
    Object.assign(state, { nodes })
const finding =
  (found: Partial<IdleServer['state']['found']>): Prepare =>
  ({ state }) =>
    Object.assign(state.found, found)
const whileListing =
  (step: Prepare): Prepare =>
  (cluster) => {
    cluster.state.before = (call) => void (call === 'backups' && step(cluster))
  }
const awaitingRecovery: Prepare = (cluster) => {
  cluster.state.view = { ...cluster.state.view, cluster: 'new' }
  cluster.putRecord({})
}
const withoutBackups: Prepare = (cluster) =>
  cluster.putClaim('till', { annotations: { [BACKUP_ANNOTATION]: 'none' } })

/** Adds the volume of another claim. */
const otherVolume =
  (machine: string, path: string, movingTo?: string): Prepare =>
  (cluster) => {
    const object = localVolume('other', machine)
    object.spec.local.path = path
    cluster.kubernetes.put('persistentvolumes', object)
    cluster.putClaim('other')
    if (movingTo) cluster.putRecord({ order: orderOf({ kind: 'move', to: movingTo, object }) }, 'other')
  }

describe('a request is refused, and not stored,', () => {
  it.for<[string, Request, string, ...Prepare[]]>([
    ['for an unknown claim', { ...SAVE, claim: 'shop/none' }, 'does not exist'],
    ['if it would automatically restore a volume that has its data', RECOVER, 'already has its data'],
    ['if a move names a directory', { ...MOVE, from }, '`from` is only valid'],
    ['if a restore names a directory and a time', { ...RESTORE, from, at: 1 }, '`from` is only valid'],
    [
      'if a restore names a directory and a live backup',
      { ...RESTORE, from, live: true },
      '`from` is only valid',
    ],
    [
      'if it names any other directory than a copy',
      { ...RESTORE, from: { ...from, path: '/etc' } },
      'is neither',
    ],
    [
      'if it names a directory on an unknown machine',
      { ...RESTORE, from: { ...from, machine: 'x' } },
      'no machine is called x',
    ],
    ['if a move would replace a backup', MOVE, 'in progress', running(SAVE)],
    ['if a restore would replace a restore', RESTORE, 'in progress', running({})],
    [
      'if a restore would replace a move that swaps directories',
      RESTORE,
      'in progress',
      running({ ...MOVE, step: 'swap' }),
    ],
    [
      'if a restore would replace a move that has swapped them',
      RESTORE,
      'in progress',
      running({ ...MOVE, step: 'bind' }),
      unreachable('c'),
    ],
    ['if another restore starts meanwhile', RESTORE, 'in progress', whileListing(running({}))],
    [
      'if a move that it would replace ends meanwhile',
      RESTORE,
      'finished while',
      running(MOVE),
      whileListing((c) => c.putRecord({ outcome: outcomeOf(orderOf().id) })),
    ],
    [
      'if another job than the backup that it would replace ends meanwhile',
      RESTORE,
      'finished while',
      running(SAVE),
      whileListing((c) => c.putRecord({ outcome: outcomeOf('other') })),
    ],
    [
      'if the volume is deleted meanwhile',
      RESTORE,
      'was deleted while',
      whileListing((c) => c.kubernetes.objects.delete('persistentvolumes/pvc-till')),
    ],
    ['if it cancels a job that swaps directories', { kind: 'cancel' }, 'too late', running({ step: 'swap' })],
    ['if it cancels a job that has swapped them', { kind: 'cancel' }, 'too late', running({ step: 'bind' })],
    ['if it backs up a volume that awaits recovery', SAVE, 'not been restored yet', awaitingRecovery],
    ['if it backs up a volume whose backups are disabled', SAVE, 'backups are disabled', withoutBackups],
    ['if it moves a volume from an unreachable machine', MOVE, 'cannot move', unreachable('d')],
    ['if it would stop a pod without a controller', MOVE, 'has no controller', barePodOn('d')],
    ['if the target is unknown', { ...MOVE, to: 'x' }, 'no machine is called x'],
    ['if the target is not ready', MOVE, 'c is not ready', withNodes({ c: { ready: false } })],
    ['if no machine can be the target', { kind: 'move' }, 'no other machine', unreachable('abc')],
    ['if the target is unreachable', MOVE, 'c is unreachable', unreachable('c')],
    [
      'if another volume is moving to the same path',
      MOVE,
      'for the volume of shop/other',
      otherVolume('b', TILL_PATH, 'c'),
    ],
    ['if no backup exists', RESTORE, 'was found', finding({ backups: [] })],
    [
      'if recovery cannot list a location',
      RECOVER,
      'cannot determine',
      awaitingRecovery,
      finding({ silent: [{ name: 'bucket', why: 'down' }] }),
    ],
    [
      'if recovery finds only another cluster’s backup',
      RECOVER,
      'cannot determine',
      awaitingRecovery,
      finding({ backups: [{ ...backupOn('b', 1), cluster: 'other' }] }),
    ],
  ])('%s', async ([, request, message, ...steps]) => {
    const { planned, record } = submit(request, ...steps)
    await expect(planned).rejects.toThrow(message)
    expect(record()?.order ?? null).toBeOneOf([null, expect.objectContaining({ id: orderOf().id, by: 'b' })])
  })
})

it.for<[string, string, boolean, ...Prepare[]]>([
  ['does not suggest', 'its machine responds', false],
  ['suggests', 'its machine is unreachable', true, unreachable('d')],
  ['suggests', 'it awaits recovery', true, awaitingRecovery],
])('a restore without a backup %s deleting the claim if %s', async ([, , isSuggested, ...steps]) => {
  const error = await submit(RESTORE, finding({ backups: [] }), ...steps).planned.catch((error) => error)
  expect(error.message).toContain('was found')
  expect(error.hint.includes('delete it, to start')).toBe(isSuggested)
})

describe('a request is stored', () => {
  it.for<[string, Request, ...Prepare[]]>([
    ['if it backs up an idle volume', SAVE],
    ['if a pod has a controller', MOVE, (c) => c.putPod('d', { ownerReferences: [{ kind: 'ReplicaSet' }] })],
    ['if a restore replaces a backup', RESTORE, running(SAVE)],
    [
      'if a restore replaces a swap on an unreachable machine',
      RESTORE,
      running({ to: 'c', step: 'swap' }),
      unreachable('c'),
    ],
    [
      'if the backup that it would replace ends meanwhile',
      RESTORE,
      running(SAVE),
      whileListing((c) => c.putRecord({ outcome: outcomeOf(orderOf().id) })),
    ],
    ['if it moves a volume whose backups are disabled', MOVE, withoutBackups],
    ['if a pod without a controller has no machine', MOVE, barePodOn()],
    ['if a pod without a controller is on an unreachable machine', RESTORE, barePodOn('d'), unreachable('d')],
    ['if a pod without a controller waits for recovery', RECOVER, barePodOn('d'), awaitingRecovery],
    [
      'if recovery only misses a backup folder',
      RECOVER,
      awaitingRecovery,
      finding({ silent: [{ name: '/backups', why: '', isMissing: true }] }),
    ],
    [
      'if an operator restores although a location cannot be listed',
      RESTORE,
      finding({ silent: [{ name: 'bucket', why: '' }] }),
    ],
    ['if another volume has another path on the target', MOVE, otherVolume('c', '/other')],
    ['if another volume has a relative path', RESTORE, otherVolume('d', 'data/other')],
    ['if another volume has the same path on another machine', MOVE, otherVolume('b', TILL_PATH)],
  ])('%s', async ([, request, ...steps]) => {
    const { planned, record } = submit(request, ...steps)
    const { id } = await planned
    expect(record()?.order?.id).toBe(id)
  })

  it('with the saved PersistentVolume of a move that it replaces, whose target is then cleaned up', async () => {
    const { planned, record } = submit(
      RESTORE,
      whileListing(running({ ...MOVE, object: { ...TILL, isSaved: true } })),
    )
    await planned
    expect(record()).toMatchObject({
      order: { kind: 'restore', object: { isSaved: true } },
      outcome: { id: orderOf().id, ok: false },
      left: ['c'],
    })
  })

  it('without marking the volume’s own machine for cleanup, if it replaces a backup', async () => {
    const { planned, record } = submit(RESTORE, running(SAVE))
    await planned
    expect(record()?.left).toEqual([])
  })

  it('with the directory instead of a backup, for this server to restore', async () => {
    const { planned, record } = submit({ ...RESTORE, from })
    await planned
    expect(record()?.order).toMatchObject({ source: from, snapshot: null, by: 'a' })
  })
})

it('a move never carries a backup, which would replace the newest data', async () => {
  expect((await submit(MOVE).planned).backup).toBeNull()
})

it.for([RESTORE, { kind: 'cancel' } as const])('a dry run of $kind changes nothing', async (request) => {
  const { planned, record } = submit({ ...request, dryRun: true })
  await planned
  expect(record()).toBeNull()
})

it('a cancellation revokes the lease of a requested job, or else fences the scheduled backup', async () => {
  const requested = submit({ kind: 'cancel' }, running({}))
  await requested.planned
  expect(requested.record()?.order).toMatchObject({ by: '', isCancelled: true })

  const scheduled = submit({ kind: 'cancel' })
  expect((await scheduled.planned).id).toBe(scheduled.record()?.cancellation)
})

it.for<[string, Prepare]>([
  ['cordoned', withNodes({ a: { isCordoned: true } })],
  ['tainted', withNodes({ a: { taints: [{ key: 'gpu', effect: 'NoSchedule' }] } })],
  ['not ready', withNodes({ a: { ready: false } })],
  ['unreachable', unreachable('a')],
])('a move does not choose a machine that is %s', async ([, step]) => {
  expect((await submit({ kind: 'move' }, step).planned).to).toBe('b')
})

describe('a restore', () => {
  const recreated = finding({
    backups: [backupOn('b', 1), { ...backupOn('b', 2), volume: 'pvc-till' }],
  })

  it.for<[string, Request, number, Prepare]>([
    ['by default takes the deleted claim’s backup', RESTORE, 1, (cluster) => cluster.putRecord({})],
    [
      'with a time takes the new volume’s backup',
      { ...RESTORE, at: 2 },
      2,
      (cluster) => cluster.putRecord({}),
    ],
    ['during recovery takes the new volume’s backup', RECOVER, 2, awaitingRecovery],
  ])('of a recreated claim %s', async ([, request, at, step]) => {
    expect((await submit(request, recreated, step).planned).backup?.at).toBe(at)
  })

  it('searches off site if no server has a backup of exactly the requested time', async () => {
    const { planned } = submit({ ...RESTORE, at: 2 }, ({ state }) => {
      let calls = 0
      state.before = (call) => {
        if (call === 'backups' && ++calls > 3)
          state.found = { backups: [{ ...backupOn('b', 2), place: 'bucket' }], silent: [] }
      }
    })
    expect((await planned).backup?.place).toBe('bucket')
  })

  it.for<[string, Prepare]>([
    ['which was stored on b, was not found', (cluster) => cluster.putRecord(savedOn('b', 2))],
    ['this backup is almost empty', finding({ backups: [{ ...backupOn('b', 1), baseline: 1e9 }] })],
    [
      'there is a newer live copy',
      finding({ backups: [backupOn('b', 1), { ...backupOn('b', 2), kind: 'unfit' }] }),
    ],
    ['the app keeps running there on the old data', unreachable('d')],
  ])('warns of a possible loss: "%s"', async ([warning, step]) => {
    expect((await submit(RESTORE, step).planned).warnings).toEqual([expect.stringContaining(warning)])
  })
})

describe('a restore from a directory, for a pod with two claims,', () => {
  const request = { ...RESTORE, from: { ...from, machine: 'b' } }
  const withPod =
    (metadata: object): Prepare =>
    (cluster) => {
      otherVolume('d', '/other')(cluster)
      const volumes = ['till', 'other'].map((name) => ({ name, persistentVolumeClaim: { claimName: name } }))
      cluster.kubernetes.put('pods', {
        metadata: { name: 'till', namespace: 'shop', ownerReferences: [{ kind: 'ReplicaSet' }], ...metadata },
        spec: { nodeName: 'd', volumes },
      })
    }
  const terminating = withPod({ deletionTimestamp: '2026-12-20T07:30:00Z' })

  it('does not wait for a terminating pod on an unreachable machine, which never ends', async () => {
    expect((await submit(request, terminating, unreachable('d')).planned).pods).toEqual(['till'])
  })

  it.for<[string, ...Prepare[]]>([
    ['is terminating on a reachable machine', terminating],
    ['has not been deleted', withPod({}), unreachable('d')],
  ])('is refused if the pod %s', async ([, ...steps]) => {
    await expect(submit(request, ...steps).planned).rejects.toThrow('--from restores only')
  })
})
