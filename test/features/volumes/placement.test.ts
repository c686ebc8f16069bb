import { describe, expect, it } from 'vitest'
import {
  type ClaimFacts,
  chooseRepair,
  isNewer,
  isSettled,
  newestPlacement,
  nextPlacementAction,
  obsoletePaths,
  type Placement,
  placedOn,
  toWaitingVolume,
  withDirectory,
} from '../../../src/features/volumes/core/placement.ts'
import { parseBackupPolicy } from '../../../src/features/volumes/core/policy.ts'
import {
  type LocalVolume,
  recordSchema,
  type VolumeRecord,
} from '../../../src/features/volumes/core/record.ts'
import { RESERVED_ANNOTATION } from '../../../src/features/volumes/core/reservation.ts'
import { localVolume } from '../../host/observe/health/kubernetes.ts'

const CLAIM = 'shop/till'
const PROVISIONED = { 'pv.kubernetes.io/provisioned-by': 'rancher.io/local-path' }

function volumeOn(machine: string, name = 'pvc-1', annotations: object = PROVISIONED): LocalVolume {
  const path = `/storage/${name}`
  const object = withDirectory(
    { ...localVolume('till', machine), metadata: { name, annotations } },
    machine,
    { machine, path },
  )
  return { name, claim: CLAIM, machine, path, object, policy: parseBackupPolicy({}), record: null }
}

const withRecord = (volume: LocalVolume, fields: object): LocalVolume => ({
  ...volume,
  record: {
    ...recordSchema.parse({ volume: volume.name, claim: CLAIM, cluster: 'shop', since: 0 }),
    ...fields,
  } as VolumeRecord,
})

const NOTHING = { placement: null, onDisk: null, isRepairing: false, epoch: 1, cluster: 'shop' }
const successor = (placement: Placement | null, volume: LocalVolume, machine = volume.machine): Placement =>
  placedOn(machine, volume, { ...NOTHING, placement })

const ON_A = successor(null, volumeOn('a'))
const MOVED_TO_B = successor(ON_A, volumeOn('a'), 'b')
const RECREATED_ON_C = successor(ON_A, volumeOn('c', 'pvc-2'))
const deleted = (placement: Placement): Placement => ({ ...placement, isDeleted: true })
const NFS = { metadata: { name: 'nfs', labels: {}, annotations: {} }, spec: { nfs: {} } }
const ON_NFS: Placement = { ...deleted(ON_A), replacement: NFS }
const RESERVED = { claim: CLAIM, isReserved: true }

/** Kubernetes has `volume` and its claim, and agrees with the disks about `placement`. */
const facts = (
  volume: LocalVolume | null,
  placement: Placement | null,
  more: Partial<ClaimFacts> = {},
): ClaimFacts => ({
  ...NOTHING,
  placement,
  onDisk: placement,
  volume,
  otherStorage: null,
  claim: volume && { volumeName: volume.name, isDeleted: false },
  objects: new Map(volume === null ? [] : [[volume.name, { claim: CLAIM, isReserved: false }]]),
  ...more,
})

it('a placement of a later epoch is newer than one of a higher generation', () => {
  expect([
    isNewer(MOVED_TO_B, ON_A),
    isNewer(ON_A, ON_A),
    isNewer({ ...ON_A, epoch: 2 }, MOVED_TO_B),
    isNewer(MOVED_TO_B, { ...ON_A, epoch: 2 }),
  ]).toEqual([true, false, true, false])
  expect(isNewer(successor({ ...ON_A, epoch: 5 }, volumeOn('b')), { ...ON_A, epoch: 5 })).toBe(true)
})

it.each<[string, Partial<ClaimFacts>, boolean]>([
  ['Kubernetes and the disks agree', {}, true],
  ['the volume is new', { placement: null, onDisk: null }, true],
  ['this server’s disk is behind', { placement: MOVED_TO_B }, true],
  ['Kubernetes has dropped a deleted claim', { placement: null, onDisk: deleted(ON_A) }, true],
  ['a disk has a newer placement', { onDisk: MOVED_TO_B }, false],
  ['only a disk has a placement', { placement: null }, false],
  ['only a disk knows of the claim’s deletion', { onDisk: deleted(MOVED_TO_B) }, false],
  ['a repair is unfinished', { isRepairing: true }, false],
  ['a new epoch has begun', { epoch: 2 }, false],
])('if %s, whether jobs may run is decided correctly', (_, more, expected) => {
  expect(isSettled(facts(volumeOn('a'), ON_A, more))).toBe(expected)
})

describe('a volume that a rollback has reserved', () => {
  const reserved = volumeOn('a', 'pvc-2', { ...PROVISIONED, [RESERVED_ANNOTATION]: 'digest' })
  const waiting = { claim: null, objects: new Map([['pvc-2', RESERVED]]) }

  it('does not count as the claim’s newest data before it is restored', () => {
    expect(nextPlacementAction(facts(reserved, null, { ...waiting, onDisk: deleted(ON_A) }))).toBeNull()
  })

  it('is placed without its reservation, so that no rollback restores over it after a datastore restore', () => {
    expect(successor(deleted(ON_A), reserved).object.metadata.annotations).toEqual(PROVISIONED)
    expect(nextPlacementAction(facts(reserved, deleted(ON_A)))).toMatchObject({ kind: 'record' })
  })
})

describe('a server', () => {
  const moving = withRecord(volumeOn('a'), { order: { kind: 'move' } })
  const retained = volumeOn('a') as LocalVolume & { object: { spec: object } }
  retained.object.spec = { ...retained.object.spec, persistentVolumeReclaimPolicy: 'Retain' }
  const bothVolumes = new Map([
    ['pvc-1', { claim: CLAIM, isReserved: false }],
    ['pvc-2', RESERVED],
  ])
  const renamed = {
    ...volumeOn('a'),
    name: 'pvc-9',
    object: { ...volumeOn('a').object, metadata: { name: 'pvc-9' } },
  }

  it.each<[string, ClaimFacts]>([
    ['a volume that has not changed', facts(volumeOn('a'), ON_A)],
    ['the old PersistentVolume of a running move', facts(moving, MOVED_TO_B)],
    [
      'a volume that awaits its disaster recovery',
      facts(withRecord(volumeOn('a'), { cluster: 'lost' }), null),
    ],
    ['a volume that waits for its claim', facts(null, ON_A, { objects: new Map([['pvc-1', RESERVED]]) })],
    [
      'a reserved volume that Kubernetes is binding',
      facts(volumeOn('a'), ON_A, { objects: new Map([['pvc-1', RESERVED]]) }),
    ],
    [
      'a claim whose PersistentVolume a job has just deleted',
      facts(null, ON_A, { claim: { volumeName: 'pvc-1', isDeleted: false } }),
    ],
    ['a job that has outlived its claim', facts(moving, ON_A, { claim: null, objects: new Map() })],
    [
      'a job whose claim has been recreated with another volume',
      facts(moving, RECREATED_ON_C, { claim: { volumeName: 'pvc-2', isDeleted: false } }),
    ],
    ['a deleted claim that only the disks remember', facts(null, null, { onDisk: deleted(ON_A) })],
    [
      'a terminating claim, while its newer volume is reserved',
      facts(volumeOn('a'), RECREATED_ON_C, {
        claim: { volumeName: 'pvc-1', isDeleted: true },
        objects: bothVolumes,
      }),
    ],
  ])('leaves %s alone', (_, given) => {
    expect(nextPlacementAction(given)).toBeNull()
  })

  it.each<[string, ClaimFacts, object]>([
    ['a new volume', facts(volumeOn('a'), null), { machine: 'a', generation: 1, former: [] }],
    [
      'a new volume during its backup',
      facts(withRecord(volumeOn('a'), { order: { kind: 'save' } }), null),
      { machine: 'a' },
    ],
    ['a new volume whose move has already begun', facts(moving, null), { machine: 'a' }],
    [
      'a recreated claim’s volume whose move has already begun',
      facts(withRecord(volumeOn('c', 'pvc-2'), { order: { kind: 'move' } }), ON_A),
      { machine: 'c', path: '/storage/pvc-2', former: [{ machine: 'a' }] },
    ],
    [
      'a reused hand-written volume whose restore has already begun',
      facts(withRecord(volumeOn('a', 'pvc-1', {}), { order: { kind: 'restore' } }), null, {
        onDisk: deleted(ON_A),
      }),
      { machine: 'a', isDeleted: false },
    ],
    [
      'a move that an older muster made',
      facts(volumeOn('b'), ON_A),
      { machine: 'b', generation: 2, former: [{ machine: 'a' }] },
    ],
    [
      'a changed reclaim policy',
      facts(retained, ON_A),
      { object: { spec: { persistentVolumeReclaimPolicy: 'Retain' } } },
    ],
    [
      'another PersistentVolume for the same directory',
      facts(renamed, ON_A),
      { object: { metadata: { name: 'pvc-9' } } },
    ],
    [
      'a hand-written volume that a claim chose instead of the reserved one',
      facts(volumeOn('a', 'pvc-1', {}), RECREATED_ON_C, { objects: bothVolumes }),
      { machine: 'a' },
    ],
    [
      'the volume of a terminating claim, if its earlier volume is reserved for another claim',
      facts(volumeOn('a'), RECREATED_ON_C, {
        claim: { volumeName: 'pvc-1', isDeleted: true },
        objects: new Map([['pvc-2', { ...RESERVED, claim: 'shop/other' }]]),
      }),
      { machine: 'a' },
    ],
    [
      'a claim that was deleted just before a new epoch',
      facts(null, ON_A, { epoch: 2 }),
      { isDeleted: true },
    ],
    [
      'the new epoch of a deleted volume for which a new claim waits',
      facts(null, deleted(ON_A), { epoch: 2, claim: { volumeName: 'pvc-1', isDeleted: false } }),
      { epoch: 2, isDeleted: true },
    ],
    ['a deleted claim', facts(null, ON_A), { isDeleted: true, generation: 2 }],
    ['a claim that was created again', facts(volumeOn('a'), deleted(ON_A)), { isDeleted: false }],
    [
      'a new volume, while the old one is not yet released',
      facts(volumeOn('c', 'pvc-2'), ON_A, {
        objects: new Map([['pvc-1', { claim: CLAIM, isReserved: false }]]),
      }),
      { machine: 'c' },
    ],
    [
      'the new epoch of an unchanged volume',
      facts(volumeOn('a'), ON_A, { epoch: 2 }),
      { epoch: 2, machine: 'a' },
    ],
  ])('records %s', (_, given, placement) => {
    expect(nextPlacementAction(given)).toMatchObject({ kind: 'record', placement })
  })

  it.each<[string, ClaimFacts, Placement]>([
    ['a disk has a newer placement', facts(volumeOn('a'), ON_A, { onDisk: MOVED_TO_B }), MOVED_TO_B],
    ['Kubernetes has no placement', facts(null, null, { onDisk: ON_A }), ON_A],
    [
      'a claim was deleted in an earlier epoch',
      facts(volumeOn('a'), null, { onDisk: deleted(MOVED_TO_B), epoch: 2 }),
      deleted(MOVED_TO_B),
    ],
    ['a repair was interrupted', facts(volumeOn('a'), MOVED_TO_B, { isRepairing: true }), MOVED_TO_B],
    [
      'a job of an earlier epoch has ended without its PersistentVolume',
      facts(null, ON_A, { epoch: 2, claim: { volumeName: 'pvc-1', isDeleted: false } }),
      ON_A,
    ],
    ['a job is from an earlier epoch', facts(moving, ON_A, { epoch: 2 }), ON_A],
    [
      'the claim got an empty volume instead of the reserved one',
      facts(volumeOn('a'), RECREATED_ON_C, { objects: bothVolumes }),
      RECREATED_ON_C,
    ],
  ])('begins a repair if %s', (_, given, placement) => {
    expect(nextPlacementAction(given)).toEqual({ kind: 'repair', placement })
  })

  it('deletes a deleted claim’s placement from Kubernetes', () => {
    expect(nextPlacementAction(facts(null, deleted(ON_A)))?.kind).toBe('drop')
  })
})

describe('a repair', () => {
  const handWritten = volumeOn('a', 'pvc-1', {})
  const boundTo = (volumeName: string, isDeleted = false) => ({ claim: { volumeName, isDeleted } })
  const usedBy = (claim: string) => ({ objects: new Map([['pvc-1', { claim, isReserved: false }]]) })

  it.each<[string, Placement, ClaimFacts]>([
    ['a moved volume', MOVED_TO_B, facts(volumeOn('a'), null)],
    ['a volume that was moved and then deleted', deleted(MOVED_TO_B), facts(volumeOn('a'), null)],
    ['the old volume of a recreated claim', RECREATED_ON_C, facts(volumeOn('a'), null)],
    ['a volume that an interrupted repair has deleted', RECREATED_ON_C, facts(null, null, boundTo('pvc-1'))],
    ['a hand-written volume that a provisioned one has replaced', RECREATED_ON_C, facts(handWritten, null)],
    [
      'a volume that a hand-written one has replaced',
      successor(ON_A, volumeOn('c', 'pvc-2', {})),
      facts(volumeOn('a'), null),
    ],
    [
      'storage that a local volume has replaced',
      RECREATED_ON_C,
      facts(null, null, { ...boundTo('pvc-1'), otherStorage: NFS }),
    ],
    ['the volume of a claim that is not bound yet', MOVED_TO_B, facts(null, null, boundTo(''))],
    [
      'the volume that an unbound claim is about to get',
      RECREATED_ON_C,
      facts(volumeOn('a'), null, boundTo('')),
    ],
    ['a volume that a rollback has reserved', RECREATED_ON_C, facts(volumeOn('a'), null, { claim: null })],
  ])('rebinds %s', (_, placement, given) => {
    expect(chooseRepair(placement, given)).toEqual({ kind: 'rebind', volume: 'pvc-1' })
  })

  it.each<[string, ClaimFacts]>([
    ['does not exist', facts(null, null)],
    ['is being deleted with its old volume', facts(volumeOn('a'), null, boundTo('pvc-1', true))],
  ])('reserves the newest volume for a claim that %s', (_, given) => {
    expect(chooseRepair(RECREATED_ON_C, given)).toEqual({ kind: 'reserve' })
  })

  it.each<[string, Placement, ClaimFacts]>([
    ['the claim was deleted', deleted(ON_A), facts(null, null)],
    ['the claim’s newer volume was deleted', deleted(RECREATED_ON_C), facts(volumeOn('a'), null)],
    [
      'another claim has the PersistentVolume',
      ON_A,
      facts(null, null, { ...boundTo('pvc-1'), ...usedBy('shop/other') }),
    ],
    ['the claim that got other storage does not exist', ON_NFS, facts(null, null)],
    [
      'the claim that got other storage is terminating',
      ON_NFS,
      facts(volumeOn('a'), null, boundTo('pvc-1', true)),
    ],
    ['the claim that got other storage is not bound', ON_NFS, facts(null, null, boundTo(''))],
    [
      'the restored volume is the other storage',
      ON_NFS,
      facts(null, null, { ...boundTo('nfs'), otherStorage: NFS }),
    ],
    [
      'the claim that got other storage is another cluster’s',
      ON_NFS,
      facts(withRecord(volumeOn('a'), { cluster: 'lost' }), null),
    ],
    [
      'the restored volume is another cluster’s',
      RECREATED_ON_C,
      facts(withRecord(volumeOn('a'), { cluster: 'lost' }), null),
    ],
  ])('changes nothing if %s', (_, placement, given) => {
    expect(chooseRepair(placement, given)).toEqual({ kind: 'none' })
  })
})

describe('before its pods restart, a machine', () => {
  const OUTDATED = [{ path: '/storage/pvc-1', isOutdated: true, isCreatedOnMount: false }]

  it('sets aside the old directory of a moved volume, and of a recreated claim', () => {
    expect([obsoletePaths([MOVED_TO_B], 'a'), obsoletePaths([RECREATED_ON_C], 'a')]).toEqual([
      OUTDATED,
      OUTDATED,
    ])
    expect(obsoletePaths([successor(null, volumeOn('a'), 'b')], 'a')).toEqual(OUTDATED)
  })

  it('keeps the newest directory, also after a move back', () => {
    const movedBack = successor(MOVED_TO_B, volumeOn('b'), 'a')
    expect([obsoletePaths([MOVED_TO_B], 'b'), obsoletePaths([movedBack], 'a')]).toEqual([[], []])
    expect(movedBack.former).toEqual([{ machine: 'b', path: '/storage/pvc-1' }])
  })

  it('keeps a directory that another claim uses now, or that is a hand-written volume of its own', () => {
    expect(obsoletePaths([MOVED_TO_B, { ...ON_A, claim: 'shop/other' }], 'a')).toEqual([])
    expect(
      obsoletePaths([successor(successor(null, volumeOn('a', 'pvc-1', {})), volumeOn('c', 'pvc-2'))], 'a'),
    ).toEqual([])
  })

  it('keeps the earlier path of a hand-written volume, which may contain the new one or be a symlink to it', () => {
    const volume = volumeOn('a', 'data', {})
    const edited = successor(successor(null, volume), { ...volume, path: `${volume.path}/till` })
    expect(obsoletePaths([edited], 'a')).toEqual([])

    const moved = successor(successor(null, volume), volumeOn('b', 'data', {}))
    expect(obsoletePaths([moved], 'a')).toMatchObject([{ path: volume.path }])
  })

  it('keeps the data of a deleted hostPath volume, but does not let the kubelet create its directory again', () => {
    const object = { ...ON_A.object, spec: { hostPath: {} } }
    expect(obsoletePaths([deleted({ ...ON_A, object })], 'a')).toEqual([
      { path: '/storage/pvc-1', isOutdated: false, isCreatedOnMount: true },
    ])
  })
})

it('the placement in Kubernetes counts if this server’s disk is behind', () => {
  expect(newestPlacement(facts(volumeOn('b'), MOVED_TO_B, { onDisk: ON_A }))).toBe(MOVED_TO_B)
})

it('a provisioned volume inherits the directory of the claim’s earlier volume as a former one', () => {
  expect(successor(ON_A, volumeOn('c', 'pvc-2')).former).toEqual([{ machine: 'a', path: '/storage/pvc-1' }])
})

it('a volume whose claim has disappeared during a backup is still placed', () => {
  const volume = withRecord(volumeOn('a'), { order: { kind: 'save' } })
  expect(nextPlacementAction(facts(volume, null, { claim: null }))).toMatchObject({ kind: 'record' })
})

it('a claim that is bound to other storage gets its directory back only while its placement is not deleted', () => {
  const bound = facts(volumeOn('a'), ON_A, { volume: null, otherStorage: NFS })
  expect(nextPlacementAction(bound)).toMatchObject({
    kind: 'record',
    placement: { isDeleted: true, replacement: NFS },
  })
  expect(nextPlacementAction({ ...bound, placement: ON_NFS, onDisk: ON_NFS })?.kind).toBe('drop')
  expect([chooseRepair(ON_A, bound).kind, chooseRepair(deleted(ON_A), bound).kind]).toEqual([
    'rebind',
    'none',
  ])
})

it('a reserved volume does not take the place of a hand-written volume that its claim was given', () => {
  const given = facts(volumeOn('c', 'pvc-2', {}), ON_A, { objects: new Map([['pvc-1', RESERVED]]) })
  expect(nextPlacementAction(given)).toMatchObject({ kind: 'record', placement: { machine: 'c' } })
})

it('an interrupted repair that gives a claim its other storage back is finished', () => {
  const given = facts(null, ON_NFS, {
    claim: { volumeName: 'pvc-1', isDeleted: false },
    otherStorage: NFS,
    isRepairing: true,
  })
  expect(chooseRepair(ON_NFS, given)).toEqual({ kind: 'replace', volume: 'pvc-1', replacement: NFS })
  expect(chooseRepair(deleted(ON_A), given)).toEqual({ kind: 'none' })
})

describe('a volume that waits for its claim', () => {
  it.for([
    ['ReadWriteOnce', ['ReadWriteOnce', 'ReadOnlyMany', 'ReadWriteMany']],
    ['ReadWriteOncePod', ['ReadWriteOncePod']],
  ] as const)('fits any size, and all access modes that can be combined with %s', ([mode, accessModes]) => {
    const { spec } = toWaitingVolume({ ...ON_A.object, spec: { ...ON_A.object.spec, accessModes: [mode] } })
    expect(spec).toEqual({ ...ON_A.object.spec, accessModes, capacity: { storage: '1Pi' } })
  })

  it('stays as it is if its owner wrote it, so that the owner’s manifest still applies', () => {
    const { object } = successor(null, volumeOn('a', 'pvc-1', {}))
    expect(toWaitingVolume(object)).toEqual(object)
  })
})
