import { describe, expect, it } from 'vitest'
import {
  jobsNeedingDisk,
  nextJob,
  selectBackupServer,
  selectDefaultTarget,
} from '../../../src/features/volumes/core/jobs.ts'
import {
  BACKUP_ANNOTATION,
  COMMAND_ANNOTATION,
  PAUSE_ANNOTATION,
  parseBackupPolicy,
} from '../../../src/features/volumes/core/policy.ts'
import { stalledJobProblems, volumeProblems } from '../../../src/features/volumes/core/problems.ts'
import { findOffSiteCopy, findOtherBackupServer } from '../../../src/features/volumes/core/protection.ts'
import {
  type ClusterView,
  type LocalVolume,
  recordSchema,
  type StoredVolumeRequest,
  type VolumeRecord,
} from '../../../src/features/volumes/core/record.ts'
import {
  alternativesTo,
  chooseSnapshot,
  expiredSnapshots,
  type Snapshot,
} from '../../../src/features/volumes/core/snapshots.ts'

const HOUR = 3_600_000
const NOW = Date.UTC(2026, 11, 20, 12)

/** a, b and c are servers, and d is an agent. */
const view = (self: string, unreachable = '', more: Partial<ClusterView> = {}): ClusterView => ({
  cluster: 'ours',
  self,
  isLeader: self === 'a',
  machines: [...'abcd'].map((id) => ({
    id,
    name: id,
    address: id,
    isServer: id !== 'd',
    isReady: true,
    alive: !unreachable.includes(id),
  })),
  removed: [],
  backupIntervalMs: HOUR,
  now: NOW,
  offSiteLocations: [],
  destinationsWithApp: () => null,
  ...more,
})
const on = (machine: string, record: Partial<VolumeRecord> | null = null, annotations = {}): LocalVolume => ({
  name: 'pvc-1',
  claim: 'shop/till',
  machine,
  path: '/storage/till',
  policy: parseBackupPolicy(annotations),
  object: {},
  record: record && {
    ...recordSchema.parse({ volume: 'pvc-1', claim: 'shop/till', cluster: 'ours', since: 0 }),
    ...record,
  },
})
const savedAgo = (hours: number, misfit: string | null = null): Partial<VolumeRecord> => ({
  keeper: 'b',
  copies: [{ place: 'b', fault: null, checkedAt: null, damage: null }],
  triedAt: NOW - hours * HOUR,
  backup: {
    at: NOW - hours * HOUR,
    kind: misfit === null ? 'consistent' : 'unfit',
    bytes: 1,
    pausedMs: 1,
    misfit,
  },
})
const jobs = (volume: LocalVolume, unreachable = '', more: Partial<ClusterView> = {}, ms = 0): string =>
  [...'abc']
    .flatMap((self) => {
      const job = unreachable.includes(self)
        ? null
        : nextJob(volume, view(self, unreachable, more), {
            sinceRenewal: ms,
            sinceAnnouncement: ms,
            sinceJob: ms,
          })
      return job === null ? [] : `${self}: ${job}`
    })
    .join(', ')

describe('a volume backup', () => {
  it('is made immediately for a new volume and then hourly, by one server that does not host the volume', () => {
    expect([on('a'), on('c'), on('a', savedAgo(0.9)), on('a', savedAgo(1))].map((one) => jobs(one))).toEqual([
      'b: back up',
      'a: back up',
      '',
      'b: back up',
    ])
  })

  it('is stored on the same server as the previous backup if possible, and on the volume’s own machine only as a last resort', () => {
    expect(
      ['', 'b', 'ab'].map(
        (unreachable) => selectBackupServer(on('c', savedAgo(1)), view('c', unreachable))?.id,
      ),
    ).toEqual(['b', 'a', 'c'])
  })

  it('is stored on a tainted server only if no other suitable server is reachable', () => {
    const backupServer = (unreachable: string) => {
      const machines = view('a', unreachable).machines.map((one) => ({ ...one, isTainted: one.id === 'b' }))
      return selectBackupServer(on('a', savedAgo(1)), view('a', unreachable, { machines }))?.id
    }
    expect([backupServer(''), backupServer('c')]).toEqual(['c', 'b'])
  })

  it('is made ahead of schedule if the previous backup failed, is dated in the future, or is stored on a server that has left the cluster', () => {
    for (const more of [{ fault: { message: '', hint: '' } }, { keeper: 'gone' }, savedAgo(-48)])
      expect(jobs(on('a', { ...savedAgo(0.1), ...more }))).toBe('b: back up')
  })

  it('is not made if backups are disabled for the volume or the cluster, or if the volume’s machine is unreachable', () => {
    expect(
      jobs(on('a', null, { [BACKUP_ANNOTATION]: 'none' })) +
        jobs(on('d'), 'd') +
        jobs(on('a'), '', { backupIntervalMs: 0 }) +
        jobs(on('a'), '', { backupIntervalMs: null }),
    ).toBe('')
  })

  it('is not scheduled for a volume that is still waiting to be restored during disaster recovery', () => {
    expect(jobs(on('a', { cluster: 'burnt' }), '', { backupIntervalMs: null })).toBe('a: recover')
    expect(jobs(on('a', { cluster: 'burnt' }))).toBe('a: recover')
  })
})

it.each([
  ['is started only by the server to which it is assigned', 'ordered', 0, '', 'b: carry out'],
  [
    'that has not begun within an hour may be cancelled by any server',
    'ordered',
    1,
    '',
    'a: undo, b: undo, c: undo',
  ],
  ['that was interrupted during preparation is undone by its assigned server', 'prepare', 0, '', 'b: undo'],
  [
    'is undone by other servers if the assigned server fails while stopping the app',
    'stop',
    0,
    'b',
    'a: undo, c: undo',
  ],
  [
    'is finished by other servers if the assigned server fails while replacing the data',
    'swap',
    0,
    'b',
    'a: finish, c: finish',
  ],
  ['is finished by its server if interrupted after the data was replaced', 'bind', 0, '', 'b: finish'],
] as const)('a volume restore %s', (_, step, hours, unreachable, expected) => {
  const order: StoredVolumeRequest = {
    id: '',
    kind: 'restore',
    step,
    by: 'b',
    // The assigned server's clock is wrong, which must not affect the decision.
    at: 0,
    cluster: 'ours',
    to: 'd',
    snapshot: null,
    object: {},
    progress: '',
  }
  expect(jobs(on('d', { order }), unreachable, {}, hours * HOUR)).toBe(expected)
})

it('when muster restores the volumes of lost machines, volumes that shared a machine are placed on the same new machine', () => {
  const [second, other] = [on('x'), on('y')]
  const all = [on('a', { cameFrom: 'x' }), second, other]
  expect([second, other].map((one) => selectDefaultTarget(one, all, ['a', 'b']))).toEqual(['a', 'b'])
  // The volume is being moved from x. It shared machine y with the other volume only in the past.
  const order: StoredVolumeRequest = {
    id: '',
    kind: 'restore',
    step: 'prepare',
    by: 'a',
    at: NOW,
    cluster: 'ours',
    to: 'a',
    snapshot: null,
    object: {},
    progress: '',
  }
  expect(selectDefaultTarget(other, [on('x', { cameFrom: 'y', order }), other], ['a', 'b'])).toBe('b')
  expect(selectDefaultTarget(on('a'), [], ['a'])).toBeNull()
})

it.each([
  ['pause the app for the default of at most 2 s for', {}, { kind: 'paused', pauseMs: 2_000 }, false],
  [
    'pause the app for up to 10 s for',
    { [PAUSE_ANNOTATION]: '10s' },
    { kind: 'paused', pauseMs: 10_000 },
    false,
  ],
  [
    'report an overlong pause setting for',
    { [PAUSE_ANNOTATION]: '1h' },
    { kind: 'paused', pauseMs: 2_000 },
    true,
  ],
  [
    'report an unknown backup mode for',
    { [BACKUP_ANNOTATION]: 'false' },
    { kind: 'paused', pauseMs: 2_000 },
    true,
  ],
  ['do not pause the app for', { [BACKUP_ANNOTATION]: 'Live\n' }, { kind: 'live' }, false],
  [
    'run the dump command for',
    { [COMMAND_ANNOTATION]: 'dump' },
    { kind: 'dump', command: 'dump', pauseMs: 2_000 },
    false,
  ],
  ['skip', { [COMMAND_ANNOTATION]: 'dump', [BACKUP_ANNOTATION]: 'none' }, null, false],
])('volume backups %s a PVC with the annotations %j', (_, annotations, method, isMistake) => {
  expect(parseBackupPolicy(annotations)).toEqual({
    method,
    hasFailover: false,
    annotationError: isMistake ? expect.any(String) : null,
  })
})

describe('if a volume has several backups,', () => {
  const made = (hours: number, more: Partial<Snapshot> = {}): Snapshot => ({
    id: '',
    at: NOW - hours * HOUR,
    kind: 'consistent',
    bytes: 1,
    machine: 'a',
    volume: 'pvc-1',
    cluster: 'ours',
    ...more,
  })
  const hourly = (count: number, more: Partial<Snapshot> = {}) =>
    Array.from({ length: count }, (_, hours) => made(hours, more))

  it('a restore by default picks the newest consistent backup that the current cluster made', () => {
    const all = [made(4), made(3), made(2, { kind: 'unfit' }), made(1, { cluster: 'drill' })]
    const chosen = (hours: number | null, live = false) =>
      chooseSnapshot(all, { at: hours && NOW - hours * HOUR, live }, 'ours', NOW)
    expect([chosen(null), chosen(null, true), chosen(4), chosen(5)]).toEqual([all[1], all[2], all[0], null])
  })

  it('daily pruning keeps hourly backups for a day, daily for a week, and weekly for eight weeks', () => {
    let kept: Snapshot[] = []
    for (const [count, next] of hourly(2_401).reverse().entries()) {
      const gone = count % 24 === 0 ? expiredSnapshots([...kept, next]) : []
      kept = [next, ...kept].filter((one) => !gone.includes(one))
    }
    const ages = kept.map(({ at }) => (NOW - at) / HOUR)
    expect(ages).toEqual([...Array(24).keys(), 37, 61, 85, 109, 133, 253, 421, 589, 757, 925, 1_093])
  })

  it('pruning keeps the last consistent backup, however many newer inconsistent backups exist', () => {
    const [old, recent] = [made(3_000), made(30.5)]
    expect(expiredSnapshots([old, ...hourly(2_000, { kind: 'unfit' })])).not.toContain(old)
    expect(expiredSnapshots([recent, ...hourly(31, { volume: 'pvc-2' })])).not.toContain(recent)
    expect(expiredSnapshots([old, ...hourly(1_400, { volume: 'pvc-2' })])).toContain(old)
    expect(expiredSnapshots([recent, made(-9_000, { volume: 'pvc-2' })])).toEqual([])
  })

  it.each([
    [
      'a backup from the current cluster, even an inconsistent one, over a newer backup from another cluster',
      made(2, { kind: 'unfit' }),
      made(1, { cluster: 'test' }),
      null,
    ],
    [
      'a consistent backup over a slightly newer inconsistent backup, without a warning',
      made(2),
      made(1, { kind: 'unfit' }),
      null,
    ],
    [
      'an old consistent backup over a much newer inconsistent backup, with a warning',
      made(4_320),
      made(1, { kind: 'unfit' }),
      '--live --at',
    ],
    [
      'the current cluster’s backup, but warns if another cluster made a much newer one',
      made(48),
      made(1, { cluster: 'test' }),
      'much newer backup from another',
    ],
    [
      'another cluster’s backup, and warns, if the current cluster has made none',
      made(1, { cluster: 'test' }),
      made(2, { cluster: 'test' }),
      'made by another cluster',
    ],
  ])('a restore by default picks %s', (_, first, other, doubt) => {
    const all = [other, first]
    expect(chooseSnapshot(all, { at: null, live: false }, 'ours', NOW)).toBe(first)
    expect(alternativesTo(first, all, 'ours').doubts).toEqual(
      doubt === null ? [] : [expect.stringContaining(doubt)],
    )
    expect(chooseSnapshot(all, { at: other.at, live: other.kind === 'unfit' }, 'ours', NOW)).toBe(other)
  })

  const large = { bytes: 21e6 }
  it.each([
    ['that has a timestamp in the future', made(-9_000, large), 'dated in the future'],
    ['taken after the volume was emptied', made(0, { bytes: 4_096, baseline: 21e6 }), 'almost empty'],
  ])('a restore skips a backup %s, and warns, unless --at selects that backup', (_, odd, doubt) => {
    const good = made(1, large)
    const chosen = (at: number | null) => chooseSnapshot([odd, good], { at, live: false }, 'ours', NOW)
    expect([chosen(null), chosen(odd.at)]).toEqual([good, odd])
    expect(alternativesTo(good, [odd, good]).doubts).toEqual([expect.stringContaining(doubt)])
  })

  it('a restore warns if the chosen backup is nearly empty and an earlier PVC of the same name has a much larger backup', () => {
    const [former, fresh] = [made(1, large), made(0, { volume: 'pvc-2' })]
    expect(alternativesTo(fresh, [former, fresh])).toEqual({
      doubts: ['there is a much larger backup, which --at 2026-12-20T11:00:00Z restores'],
      notes: [expect.stringContaining('an earlier claim')],
    })
  })
})

it('the status has a separate problem code for each kind of volume backup problem, such as a late, failed or damaged backup', () => {
  const codes = (volume: LocalVolume, more: Partial<ClusterView> = {}) =>
    volumeProblems([volume], view('a', '', more)).map(({ code }) => code)
  expect([codes(on('d', savedAgo(1.6))), codes(on('d', savedAgo(1.4)))]).toEqual([
    ['volume.late.shop/till'],
    [],
  ])
  expect(volumeProblems([on('d', savedAgo(2))], view('a', 'd'))[0]?.hint).toContain(
    'muster volume restore shop/till',
  )
  const unfit = savedAgo(0, 'it is too large')
  expect([codes(on('d', unfit)), codes(on('d', unfit, { [BACKUP_ANNOTATION]: 'live' }))]).toEqual([
    ['volume.unfit.shop/till'],
    [],
  ])
  expect([codes(on('d'), { backupIntervalMs: null }), codes(on('d'), { backupIntervalMs: 0 })]).toEqual([
    ['volume.unscheduled'],
    [],
  ])
  expect(codes(on('d', unfit, { 'muster.dev/backup-command': 'true' }))).toEqual(['volume.unfit.shop/till'])
  const sparse = { at: NOW, kind: 'live', bytes: 1, pausedMs: 0, misfit: null, isTooSparse: true } as const
  expect(codes(on('d', { ...savedAgo(0), backup: sparse }))).toEqual(['volume.sparse.shop/till'])
  const fault = { message: 'it is full', hint: 'make room' }
  const copy = { place: 'b', fault: null, checkedAt: NOW, damage: null }
  const saved = (more: Partial<VolumeRecord>) => codes(on('d', { ...savedAgo(0), copies: [copy], ...more }))
  expect(saved({})).toEqual([])
  expect(saved({ fault })).toEqual(['volume.failed.shop/till'])
  expect(saved({ copies: [{ ...copy, fault }] })).toEqual(['volume.not-copied.shop/till'])
  expect(saved({ copies: [{ ...copy, damage: 'rot' }] })).toEqual(['volume.damaged.shop/till'])
  expect(saved({ cluster: 'burnt', fault })).toEqual(['volume.not-restored.shop/till'])
  expect(codes(on('d', null, { [BACKUP_ANNOTATION]: 'lvie' }))).toEqual(['volume.annotation.shop/till'])
  expect(volumeProblems([], view('a', '', { backupIntervalMs: null }))).toEqual([])
})

it('the status reports volume.not-off-site unless the same off-site destination holds intact backups of a volume and of the app that uses the volume', () => {
  const copy = (place: string, damage: string | null = null) => ({
    place,
    fault: null,
    checkedAt: NOW,
    damage,
  })
  const state = (more: Partial<VolumeRecord>, withApp: string) => {
    const volume = on('a', { ...savedAgo(0), copies: [copy('b'), copy('s3')], ...more })
    const seen = view('a', '', { destinationsWithApp: () => [withApp] })
    const isOverdue = volumeProblems([volume], seen).some(
      ({ code }) => code === 'volume.not-off-site.shop/till',
    )
    return [findOtherBackupServer(volume, seen), findOffSiteCopy(volume, seen)?.at, isOverdue]
  }
  expect(state({}, 's3')).toEqual(['b', NOW, false])
  expect(state({}, 'usb')).toEqual(['b', undefined, true])
  expect(state({ copies: [copy('b'), copy('s3', 'rot')] }, 's3')).toEqual(['b', undefined, true])
  expect(state({ copies: [copy('a')], copiedAt: { s3: 1 } }, 's3')).toEqual([null, 1, true])
  expect(state({ cluster: 'lost' }, 's3')).toEqual([null, undefined, false])
})

it('the status reports volume.same-machine if a volume’s only backup is on the same machine as the volume', () => {
  const storedOn = (place: string, minutes: number) =>
    on('a', {
      ...savedAgo(minutes / 60),
      keeper: place,
      copies: [{ place, fault: null, checkedAt: NOW, damage: null }],
    })
  const codes = (place: string) => volumeProblems([storedOn(place, 1)], view('a')).map(({ code }) => code)
  expect([codes('a'), codes('b')]).toEqual([['volume.same-machine.shop/till'], []])
  expect([jobs(storedOn('a', 4)), jobs(storedOn('a', 4), 'bc'), jobs(storedOn('b', 4))]).toEqual([
    'b: back up',
    '',
    '',
  ])
  expect(['', 'b'].map((off) => findOtherBackupServer(storedOn('b', 1), view('a', off)))).toEqual(['b', null])
})

describe('running volume jobs:', () => {
  const running = (kind: StoredVolumeRequest['kind'], step: StoredVolumeRequest['step']): LocalVolume => {
    const backup = { id: '', at: 0, kind: 'live', bytes: 1, machine: 'd', volume: '', cluster: '' } as const
    const snapshot =
      kind === 'restore' ? ({ ...backup, server: 'b', store: 'server', place: 'b' } as const) : null
    const rest = { id: '', by: 'b', at: 0, cluster: 'ours', to: 'c', object: {}, progress: 'waiting for d' }
    return on('d', { order: { ...rest, kind, step, snapshot } })
  }

  it.each([
    ['a volume move blocks the removal of its source and target machines', 'move', 'stop', 'cd'],
    ['a volume restore blocks the removal of the machines involved', 'restore', 'prepare', 'bcd'],
    ['a volume backup does not block the removal of any machine', 'save', 'prepare', ''],
  ] as const)('%s', (_, kind, step, blocked) => {
    const isBlocked = (node: string) => jobsNeedingDisk(node, [running(kind, step)], view('a')).length > 0
    expect([...'abcd'].filter(isBlocked).join('')).toBe(blocked)
  })

  it('a volume move is reported as stalled after 2 minutes without progress while stopping the app, or after 30 minutes while copying data', () => {
    const problemsAfter = (minutes: number, step: StoredVolumeRequest['step']) =>
      stalledJobProblems(running('move', step), view('a'), minutes * 60_000)
    expect([...problemsAfter(1, 'stop'), ...problemsAfter(29, 'prepare')]).toEqual([])
    const problem = { code: 'volume.stalled.shop/till', message: expect.stringContaining('waiting for d') }
    expect([...problemsAfter(2, 'stop'), ...problemsAfter(30, 'prepare')]).toMatchObject([problem, problem])
  })
})
