/** Checks which claims get a final backup, and when a deleted claim is released. */
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { HeldClaims } from '../../../src/features/volumes/backup-server/held-claims.ts'
import { BACKUP_ANNOTATION } from '../../../src/features/volumes/core/policy.ts'
import { FinalBackups } from '../../../src/features/volumes/final-backups.ts'
import { localVolume } from '../../host/observe/health/kubernetes.ts'
import { CLAIM, copyOn } from './backup-fixtures.ts'
import { type IdleServer, idleServer, orderOf, outcomeOf, TILL } from './idle-server.ts'

type Prepare = (cluster: IdleServer) => void

const { signal } = new AbortController()
const UID = '00000000-0000-4000-8000-000000000002'
const FINALIZERS = ['muster.dev/final-backup']
const DELETED = { uid: UID, deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: FINALIZERS }
const NO_BACKUPS = { annotations: { [BACKUP_ANNOTATION]: 'none' } }

const finalizersOf = ({ kubernetes }: IdleServer, name = 'till') =>
  kubernetes.objects.get(`persistentvolumeclaims/${name}`)?.metadata.finalizers

function finalBackupsOn({ server }: IdleServer, statusChanges: object = { self: { role: 'agent' } }) {
  const status = {
    self: { role: 'server', stage: 'ready' },
    distribution: { healthy: true },
    ...statusChanges,
  }
  const backups = new FinalBackups(
    { status: () => status, distribution: () => ({ kind: 'k3s' }), log: () => undefined } as never,
    { withServer: (use: (given: object) => unknown) => use(server) } as never,
  )
  onTestFinished(() => backups.stop())
  return backups
}

describe('a claim', () => {
  const ofDriver =
    (persistentVolumeReclaimPolicy: string): Prepare =>
    ({ kubernetes }) => {
      const spec = { claimRef: TILL.spec.claimRef, csi: { driver: 'nfs' }, persistentVolumeReclaimPolicy }
      kubernetes.put('persistentvolumes', { ...TILL, spec })
    }

  it.for<[string, Prepare, string[]]>([
    ['needs a final backup if its volume is local', () => undefined, [CLAIM]],
    ['needs a final backup if its driver would erase the volume', ofDriver('Delete'), [CLAIM]],
    ['needs no final backup if its driver retains the volume', ofDriver('Retain'), []],
    [
      'needs a final backup even if its backups are disabled',
      (cluster) => cluster.putClaim('till', NO_BACKUPS),
      [CLAIM],
    ],
    [
      'needs no final backup if it is already deleted and its backups are disabled',
      (cluster) => cluster.putClaim('till', { ...DELETED, ...NO_BACKUPS }),
      [],
    ],
  ])('%s', async ([, prepare, claims]) => {
    const cluster = idleServer()
    prepare(cluster)
    expect((await finalBackupsOn(cluster).claims()).map(({ claim }) => claim)).toEqual(claims)
  })

  it.for([
    ['a running pod', 'd', {}, true],
    ['a terminating pod', 'd', { deletionTimestamp: DELETED.deletionTimestamp }, false],
    ['a pod without a machine', undefined, {}, false],
  ] as const)(
    'that is deleted reports whether %s keeps it in use',
    async ([, machine, metadata, isInUse]) => {
      const cluster = idleServer()
      cluster.putClaim('till', DELETED)
      cluster.putPod(machine, metadata)
      expect(await finalBackupsOn(cluster).claims()).toMatchObject([{ isDeleted: true, isInUse }])
    },
  )

  it('whose backups are disabled stops only a deletion that affects it', async () => {
    const cluster = idleServer()
    cluster.putClaim('till', NO_BACKUPS)
    const backups = finalBackupsOn(cluster)
    const hold = (name: string) =>
      backups.holdClaimsOf([{ kind: 'PersistentVolumeClaim', namespace: 'shop', name }])
    await expect(hold('till')).rejects.toThrow('disables the backups of shop/till')
    await expect(hold('other')).resolves.toBeUndefined()
  })

  it('is held by a command only if the deletion affects it', async () => {
    const cluster = idleServer()
    cluster.putClaim('other')
    await finalBackupsOn(cluster).holdClaimsOf([
      { kind: 'PersistentVolumeClaim', namespace: 'shop', name: 'till' },
    ])
    expect([finalizersOf(cluster), finalizersOf(cluster, 'other')]).toEqual([FINALIZERS, undefined])
  })

  it.for([
    ['is released by a healthy server', {}, undefined],
    ['is not released by an agent', { self: { role: 'agent' } }, FINALIZERS],
    ['is not released during a datastore restore', { restore: {} }, FINALIZERS],
  ] as const)('that is deleted and needs no backup %s', async ([, status, finalizers]) => {
    vi.useFakeTimers({ fakeNodeBuiltins: true })
    onTestFinished(() => void vi.useRealTimers())
    const cluster = idleServer()
    cluster.putClaim('till', { ...DELETED, ...NO_BACKUPS })
    finalBackupsOn(cluster, status)
    await vi.advanceTimersByTimeAsync(60_000)
    expect(finalizersOf(cluster)).toEqual(finalizers)
  })
})

describe('a server', () => {
  const ownedByPod = (name: string) => ({ ownerReferences: [{ apiVersion: 'v1', kind: 'Pod', name }] })
  const putNamed =
    (name: string, metadata: object): Prepare =>
    ({ kubernetes }) => {
      const claimRef = { namespace: 'shop', name }
      kubernetes.put('persistentvolumes', { ...TILL, spec: { ...TILL.spec, claimRef } })
      kubernetes.put('persistentvolumeclaims', {
        metadata: { ...claimRef, ...metadata },
        spec: { volumeName: 'pvc-till' },
      })
    }

  it.for<[string, string, string, Prepare]>([
    ['holds', 'a claim with a local volume', 'till', () => undefined],
    [
      'holds',
      'a claim although volume_backups is never',
      'till',
      (c) => Object.assign(c.state.view, { backupIntervalMs: 0 }),
    ],
    [
      'holds',
      'a claim that a StatefulSet’s pod owns',
      'data-db-0',
      putNamed('data-db-0', ownedByPod('db-0')),
    ],
    ['does not hold', 'an ephemeral volume’s claim', 'db-0-data', putNamed('db-0-data', ownedByPod('db-0'))],
    ['does not hold', 'a claim without a local volume', 'other', (c) => c.putClaim('other')],
    [
      'does not hold',
      'a claim whose backups are disabled',
      'till',
      (c) => c.putClaim('till', { ...NO_BACKUPS, finalizers: FINALIZERS }),
    ],
  ])('%s %s', async ([verb, , name, prepare]) => {
    const cluster = idleServer()
    prepare(cluster)
    expect(await new HeldClaims().reconcile(cluster.server, signal)).toBeNull()
    expect(finalizersOf(cluster, name) ?? []).toEqual(verb === 'holds' ? FINALIZERS : [])
  })

  it('makes one request per pass once all claims are held', async () => {
    const cluster = idleServer()
    cluster.putClaim('till', { finalizers: FINALIZERS })
    const requests: string[] = []
    cluster.state.before = (call) => void requests.push(call)
    await new HeldClaims().reconcile(cluster.server, signal)
    expect(requests).toHaveLength(1)
  })

  it('holds a claim again ten minutes after a command has waived its final backup without deleting it', async () => {
    const cluster = idleServer()
    cluster.putClaim('till', { finalizers: FINALIZERS })
    await finalBackupsOn(cluster).hold([CLAIM], false)

    const held = new HeldClaims()
    const finalizersAt = async (minutes: number) => {
      Object.assign(cluster.server.clock, { monotonic: () => minutes * 60_000 })
      await held.reconcile(cluster.server, signal)
      return finalizersOf(cluster)
    }
    expect([await finalizersAt(0), await finalizersAt(9), await finalizersAt(10)]).toEqual([
      [],
      [],
      FINALIZERS,
    ])
  })

  it('explains a deletion that an error blocks, and still holds the other claims', async () => {
    const cluster = idleServer()
    cluster.putClaim('till', DELETED)
    cluster.putClaim('other')
    cluster.kubernetes.put('persistentvolumes', localVolume('other', 'd'))
    cluster.state.before = (call) => {
      if (call === 'wake') throw new Error('b does not answer')
    }
    const held = new HeldClaims()
    await held.reconcile(cluster.server, signal)

    expect(held.problems).toMatchObject([
      { message: expect.stringContaining('b does not answer'), hint: expect.stringContaining('backup=none') },
    ])
    expect(finalizersOf(cluster, 'other')).toEqual(FINALIZERS)
  })

  it('does not retry a failed final backup at every change to a claim', async () => {
    const cluster = idleServer()
    cluster.putClaim('till', DELETED)
    const held = new HeldClaims()
    await held.reconcile(cluster.server, signal)
    cluster.putRecord({ outcome: outcomeOf(UID, false) })
    await held.reconcile(cluster.server, signal)
    expect(cluster.record()?.order).toBeNull()
  })
})

describe('the claims of one pod', () => {
  const WAL_UID = '00000000-0000-4000-8000-000000000003'

  function setUp() {
    const cluster = idleServer()
    const backedUpWith = [CLAIM, 'shop/wal']
    cluster.kubernetes.put('persistentvolumes', localVolume('wal', 'd'))
    cluster.putClaim('till', DELETED)
    cluster.putClaim('wal', { uid: WAL_UID, finalizers: FINALIZERS })
    for (const name of ['till', 'wal']) cluster.putRecord({ backedUpWith }, name)
    return { cluster, held: new HeldClaims() }
  }

  it('get one final backup, although they are deleted one after another', async () => {
    const { cluster, held } = setUp()
    await held.reconcile(cluster.server, signal)
    cluster.putClaim('wal', { ...DELETED, uid: WAL_UID })
    await held.reconcile(cluster.server, signal)

    expect(cluster.record()?.order).toMatchObject({
      id: UID,
      isFinal: true,
      set: { claims: [CLAIM, 'shop/wal'] },
    })
    expect(held.problems).toEqual([])
  })

  it('do not wait for a claim that is not deleted', async () => {
    const { cluster, held } = setUp()
    await held.reconcile(cluster.server, signal)
    Object.assign(cluster.server.clock, { monotonic: () => 3_000 })
    await held.reconcile(cluster.server, signal)

    expect(cluster.record()?.order?.id).toBe(UID)
    expect(cluster.record()?.order?.set).toBeUndefined()
  })
})

describe('a held claim', () => {
  const saved = { outcome: outcomeOf(UID) }
  const damaged = { ...copyOn('a'), damage: 'a pack is missing', checkedAt: 0 }
  const beforeWake =
    (step: Prepare): Prepare =>
    (cluster) => {
      cluster.state.before = (call) => {
        if (call !== 'wake') return
        cluster.state.before = () => undefined
        step(cluster)
      }
    }
  const hiddenOnce: Prepare = ({ state, kubernetes }) => {
    let listings = 0
    kubernetes.objects.delete('persistentvolumes/pvc-till')
    state.before = (call) => {
      if (call.includes('/persistentvolumes?') && ++listings === 2) kubernetes.put('persistentvolumes', TILL)
    }
  }

  it.for<[string, 'is backed up' | 'waits' | 'is released', Prepare]>([
    ['it has no final backup', 'is backed up', () => undefined],
    [
      'only an earlier job has succeeded',
      'is backed up',
      (c) => c.putRecord({ outcome: outcomeOf('earlier') }),
    ],
    ['its final backup has failed', 'is backed up', (c) => c.putRecord({ outcome: outcomeOf(UID, false) })],
    ['its final backup is damaged', 'is backed up', (c) => c.putRecord({ ...saved, copies: [damaged] })],
    [
      'the undamaged repository lacks its final backup',
      'is backed up',
      (c) =>
        c.putRecord({
          ...saved,
          copies: [damaged, { ...copyOn('bucket'), fault: { message: '', hint: '' } }],
        }),
    ],
    ['one inventory lacks its volume', 'is backed up', hiddenOnce],
    ['it is not deleted yet', 'waits', (c) => c.putClaim('till', { uid: UID, finalizers: FINALIZERS })],
    ['muster does not hold it', 'waits', (c) => c.putClaim('till', { ...DELETED, finalizers: ['other'] })],
    ['a pod can still write', 'waits', (c) => c.putPod('d')],
    ['a job follows its final backup', 'waits', (c) => c.putRecord({ ...saved, order: orderOf() })],
    ['a job starts meanwhile', 'waits', beforeWake((c) => c.putRecord({ order: orderOf() }))],
    ['another server backs it up meanwhile', 'waits', beforeWake((c) => c.putRecord(saved))],
    [
      'this server has just found damage',
      'waits',
      (c) => c.putRecord({ outcome: outcomeOf(UID, false), copies: [damaged] }),
    ],
    ['its final backup has succeeded', 'is released', (c) => c.putRecord(saved)],
    [
      'an undamaged repository has its final backup',
      'is released',
      (c) => c.putRecord({ ...saved, copies: [damaged, copyOn('bucket')] }),
    ],
    ['its volume is gone', 'is released', (c) => c.kubernetes.objects.delete('persistentvolumes/pvc-till')],
    ['its volume awaits recovery', 'is released', (c) => c.putRecord({ cluster: 'lost' })],
    [
      'the cluster makes no regular backups',
      'is backed up',
      (c) => Object.assign(c.state.view, { backupIntervalMs: 0 }),
    ],
  ])('if %s, it %s', async ([, result, prepare]) => {
    const cluster = idleServer()
    cluster.putClaim('till', DELETED)
    prepare(cluster)
    const finalizers = finalizersOf(cluster)
    await new HeldClaims().reconcile(cluster.server, signal)

    expect(finalizersOf(cluster)).toEqual(result === 'is released' ? undefined : finalizers)
    expect(cluster.record()?.order?.isFinal === true).toBe(result === 'is backed up')
  })
})
