/** Tests each condition under which a leaving machine's volumes and backups count as safe (rule 33). */
import { describe, expect, it } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import type { Departure } from '../../../src/core/membership/departure-data.ts'
import {
  type DepartureState,
  type DepartureWork,
  type Handover,
  type LastBackup,
  NO_WORK,
  planDeparture,
} from '../../../src/features/volumes/core/departure.ts'
import {
  BACKUP_ANNOTATION,
  FAILOVER_ANNOTATION,
  parseBackupPolicy,
} from '../../../src/features/volumes/core/policy.ts'
import type {
  ClusterView,
  LocalVolume,
  StoredVolumeRequest,
} from '../../../src/features/volumes/core/record.ts'
import { backupOn, CLAIM, copyOn, savedOn, till, viewOf } from './backup-fixtures.ts'

const FAILURE = { message: 'the disk is full', hint: 'free up space' }
const ONLY_SERVER = viewOf('a', {
  machines: viewOf('a').machines.filter(({ id }) => id === 'a' || id === 'd'),
})
const ONLY_MACHINE = viewOf('a', { machines: viewOf('a').machines.slice(0, 1), offSiteLocations: ['/usb'] })

type Changes = Partial<Omit<DepartureState, 'departure'>> & Partial<Departure>

/** The server a leaves. By default it has nothing. */
function plan({ kind = 'remove', isReachable = true, ...changes }: Changes, work: DepartureWork = NO_WORK) {
  const state = {
    view: viewOf('b'),
    volumes: [],
    deleted: [],
    unsupported: [],
    repositories: [],
    directories: [],
    onlyCopies: [],
  }
  const departure = { kind, isReachable, node: 'a' as NodeId, name: 'a' }
  return planDeparture({ ...state, pods: new Map(), ...changes, departure }, work)
}

const verdict = (changes: Changes, work?: DepartureWork): string =>
  plan(changes, work)
    .data.map(({ state, message }) => `${state}: ${message}`)
    .join('\n')

const worked = (
  handover: Partial<Handover>,
  lastBackup: LastBackup = { at: 2, pod: null },
): DepartureWork => ({
  lastBackups: new Map([['pvc-1', lastBackup]]),
  handovers: new Map([[CLAIM, { stored: [], copies: [], failure: null, ...handover }]]),
})

it('a machine without volumes or backups has nothing to save', () => {
  expect(plan({ volumes: [till('b')] })).toEqual({ data: [], toBackUp: [], toHandOver: [] })
})

describe('a volume on the leaving machine', () => {
  const volumes = [till('a')]
  const onB = { copies: [backupOn('b', 2)] }

  it('is backed up and handed over once, and is then safe', () => {
    expect(plan({ volumes })).toMatchObject({
      data: [{ state: 'pending' }],
      toBackUp: volumes,
      toHandOver: [CLAIM],
    })
    expect(plan({ volumes }, { ...worked({}), handovers: new Map() })).toMatchObject({
      toBackUp: [],
      toHandOver: [CLAIM],
    })
    expect(plan({ volumes }, worked(onB))).toMatchObject({ toBackUp: [], toHandOver: [] })
    expect(verdict({ volumes }, worked(onB))).toMatch(
      /^safe: the last backup of shop\/till is on b, .*volume restore/,
    )
  })

  it('stays where it is if its server is only demoted', () => {
    const unsupported = [{ name: 'shop/raw', why: 'it is a block device' }]
    expect(verdict({ kind: 'demote', volumes: [moving(till('a'))], unsupported })).toBe('')
  })

  it.each<[string, Changes, DepartureWork, string]>([
    [
      'its backups are disabled',
      { volumes: [{ ...till('a'), policy: parseBackupPolicy({ [BACKUP_ANNOTATION]: 'none' }) }] },
      NO_WORK,
      'are disabled',
    ],
    [
      'there is no other server and no off-site location',
      { view: ONLY_SERVER },
      NO_WORK,
      'nowhere to back it up',
    ],
    ['its last backup fails', {}, worked(onB, FAILURE), 'the disk is full'],
    [
      'only an earlier backup is elsewhere',
      {},
      worked({ copies: [backupOn('b', 1)], failure: FAILURE }),
      'the disk is full',
    ],
    [
      'only another volume has a backup of that time',
      {},
      worked({ copies: [{ ...backupOn('b', 2), volume: 'pvc-0' }] }),
      'has a copy',
    ],
    [
      'its last backup is only on the leaving machine',
      {},
      worked({ copies: [backupOn('a', 2)] }),
      'has a copy',
    ],
    [
      'a pod was running during its last backup',
      {},
      worked(onB, { at: 2, pod: 'till on a' }),
      'can still write',
    ],
    [
      'a pod has started since its last backup',
      { pods: new Map([[CLAIM, 'till on a']]) },
      worked(onB),
      'can still write',
    ],
  ])('is at risk if %s', (_, changes, work, reason) => {
    expect(verdict({ volumes, ...changes }, work)).toMatch(
      new RegExp(`^at-risk: only a has the newest data of shop/till.*${reason}`),
    )
  })

  it('is at risk while a move needs the disk', () => {
    expect(verdict({ volumes: [moving(till('a'))] })).toMatch(/^at-risk: the move of the volume shop\/till/)
  })

  it('is unknown while it awaits its restore after a disaster', () => {
    expect(verdict({ volumes: [till('a', { cluster: 'lost' })] })).toMatch(
      /^unknown: shop\/till has not been restored/,
    )
  })

  it('is backed up off site while its app runs, if the cluster’s only machine is reset', () => {
    const changes = { kind: 'reset', view: ONLY_MACHINE, volumes } as const
    const work = worked(
      { copies: [{ ...backupOn('a', 2), store: 'folder', place: '/usb' }] },
      { at: 2, pod: 'till on a' },
    )
    expect(verdict(changes)).toMatch(/^pending/)
    expect(verdict(changes, work)).toBe(
      'safe: the last backup of shop/till is on /usb, and any later writes stay on this disk',
    )
  })
})

const moving = (volume: LocalVolume): LocalVolume =>
  till(volume.machine, {
    order: { kind: 'move', step: 'prepare', to: 'c', progress: 'copying' } as StoredVolumeRequest,
  })

describe('the backups that the leaving machine stores', () => {
  const repositories = [CLAIM]
  const stored = [backupOn('a', 1), backupOn('a', 2)]
  const offSite = (store: 'folder' | 'bucket', server: string) =>
    [1, 2].map((at) => ({ ...backupOn(server, at), store, place: 'off site' }))
  const damagedOffSite = [
    till('d', { copies: [copyOn('a'), { ...copyOn('off site'), damage: 'it has errors' }] }),
  ]
  const withoutB: ClusterView = viewOf('c', {}, 'b')

  it.each(['remove', 'demote'] as const)(
    'are handed over before a %s, even without a claim or a record',
    (kind) => {
      expect(plan({ kind, repositories })).toMatchObject({
        data: [{ state: 'pending' }],
        toHandOver: [CLAIM],
      })
    },
  )

  it.each<[string, Changes, Handover['copies'], string]>([
    ['a server that stays has them all', {}, [backupOn('b', 1), backupOn('b', 2)], 'safe'],
    ['two servers have them between them', {}, [backupOn('b', 1), backupOn('c', 2)], 'safe'],
    ['an earlier backup is missing', {}, [backupOn('b', 2)], 'at-risk'],
    [
      'the server with the copies has become unreachable',
      { view: withoutB },
      [backupOn('b', 1), backupOn('b', 2)],
      'at-risk',
    ],
    ['the machine with the copies is an agent', {}, [backupOn('d', 1), backupOn('d', 2)], 'at-risk'],
    ['the bucket has them', {}, offSite('bucket', 'a'), 'safe'],
    ['the bucket that has them is damaged', { volumes: damagedOffSite }, offSite('bucket', 'b'), 'at-risk'],
    ['a server that stays reads them in its folder', {}, offSite('folder', 'b'), 'safe'],
    ['only the leaving server reads them in its folder', {}, offSite('folder', 'a'), 'at-risk'],
    ['`muster reset` finds them only on its own disk', { kind: 'reset' }, stored, 'at-risk'],
  ])('are safe only if lasting copies exist: %s', (_, changes, copies, state) => {
    expect(plan({ repositories, ...changes }, worked({ stored, copies }))).toMatchObject({
      data: [{ state }],
      toHandOver: [],
    })
  })

  it('need no copy once the retention policy has expired them', () => {
    const copies = [2, 3, 4, 5, 6].map((at) => backupOn('b', at))
    expect(verdict({ repositories }, worked({ stored, copies }))).toMatch(/^safe/)
  })

  it('are named if they would be lost', () => {
    expect(verdict({ repositories }, worked({ stored, failure: FAILURE }))).toBe(
      'at-risk: only a has the backup of shop/till from 1970-01-01T00:00:00Z, and 1 before it: the disk is full',
    )
    expect(verdict({ repositories, view: ONLY_SERVER })).toMatch(
      /^at-risk: only a has the backups of shop\/till/,
    )
    expect(verdict({ view: ONLY_SERVER })).toBe('')
  })

  it('are unknown if they cannot be listed', () => {
    expect(verdict({ repositories: FAILURE })).toMatch(/^unknown: muster cannot list the volume backups on a/)
    expect(verdict({ repositories }, worked({ stored: null }))).toMatch(
      /^unknown: muster cannot list the backups of shop\/till/,
    )
  })

  it.each([
    ['a new backup that only the leaving server has', savedOn('a', 3), [CLAIM]],
    ['no new backup that a second server has', savedOn('ab', 3), []],
    ['no new backup on another server', savedOn('b', 3), []],
    ['no backup that was already handed over', savedOn('a', 2), []],
  ])('are handed over again for %s', (_, record, toHandOver) => {
    const work = worked({ stored, copies: [backupOn('b', 1), backupOn('b', 2)] })
    expect(plan({ repositories, volumes: [till('d', record)] }, work).toHandOver).toEqual(toHandOver)
  })
})

it('a directory is at risk while a restore reads it', () => {
  const order = { kind: 'restore', step: 'prepare', to: 'c', source: { machine: 'a', path: '/till.aside-1' } }
  expect(verdict({ volumes: [till('c', { order: order as StoredVolumeRequest })] })).toMatch(
    /^at-risk: the restore/,
  )
})

it('data that muster cannot back up is at risk', () => {
  expect(verdict({ unsupported: [{ name: 'pvc-0', why: 'no claim uses it' }] })).toMatch(
    /^at-risk: only a has the volume pvc-0/,
  )
  expect(verdict({ directories: FAILURE })).toMatch(/^unknown: muster cannot list the set-aside directories/)
})

describe('a directory that no app uses', () => {
  const unclaimed = { machine: 'a', path: '/storage/till', claim: CLAIM }
  const setAside = { ...unclaimed, path: '/storage/till.aside-20261220T073018.000Z' }
  const original = { ...setAside, origin: { reason: 'move' }, isHarmless: true } as const

  it.for<[string, Changes]>([
    ['it is unclaimed', { directories: [unclaimed] }],
    ['a failover has left it', { directories: [{ ...setAside, origin: { reason: 'failover' } }] }],
    ['it is the original of a move to a machine that is unreachable', { view: viewOf('b', {}, 'd') }],
    ['it is the original of a move to a machine that has left', { volumes: [till('e')] }],
    ['it is the original of a move, and would be erased', { kind: 'erase' }],
  ])('is at risk if %s', ([, changes]) => {
    expect(verdict({ volumes: [till('d')], directories: [original], ...changes })).toMatch(
      /^at-risk: .*\/storage\/till/,
    )
  })

  it('may leave on an intact disk if it is the original of a move to a reachable machine', () => {
    expect(verdict({ volumes: [till('d')], directories: [original] })).toBe('')
  })
})

describe('the claims that cannot fail over afterwards', () => {
  const policy = parseBackupPolicy({ [FAILOVER_ANNOTATION]: 'true' })
  const viewWith = (ids: string) =>
    viewOf('b', { machines: viewOf('b').machines.filter(({ id }) => ids.includes(id)) })

  it.for([
    ['are named if two servers stay', 'b', 'abc', 'remove', true],
    ['are named if a server is demoted', 'b', 'abc', 'demote', true],
    ['include a claim that the drain moves to a server', 'a', 'abc', 'remove', true],
    ['do not include a claim on an agent', 'd', 'abcd', 'remove', false],
    ['are not named if another machine takes over', 'b', 'abc', 'replace', false],
  ] as const)('%s', ([, machine, ids, kind, isNamed]) => {
    const text = verdict({ kind, view: viewWith(ids), volumes: [{ ...till(machine), policy }] })
    expect(text.includes('safe: afterwards, shop/till cannot fail over')).toBe(isNamed)
  })
})

describe('an unreachable machine', () => {
  const UNLISTED = 'unknown: muster cannot list the backups and directories on a: it cannot be asked'
  const known = (state: Parameters<typeof verdict>[0]): string =>
    verdict({ ...state, isReachable: false })
      .replace(UNLISTED, '')
      .trim()
  const lost = (volume: LocalVolume): string => known({ volumes: [volume] })

  it('may have set-aside directories if the cluster has volumes', () => {
    expect(verdict({ isReachable: false, volumes: [till('d', savedOn('b', 1))] })).toBe(UNLISTED)
    expect(verdict({ isReachable: false, volumes: [] })).toBe('')
  })

  it('gets no work', () => {
    expect(plan({ isReachable: false, volumes: [till('a')] })).toMatchObject({ toBackUp: [], toHandOver: [] })
  })

  it('is reported with the writes and the backups that only it has', () => {
    expect(lost(till('a', savedOn('b', 5_000)))).toMatch(
      /^at-risk: only a has the writes to shop\/till since 1970-01-01T00:00:05Z[^\n]*$/,
    )
    expect(lost(till('a', savedOn('a', 1)))).toMatch(
      /^at-risk: only a has the data of shop\/till, which has no recent backup/,
    )
    expect(lost(till('d', savedOn('a', 1)))).toBe('at-risk: only a has the newest backup of shop/till')
    expect([lost(till('d', savedOn('ab', 1))), lost(till('d', savedOn('x', 1)))]).toEqual(['', ''])
  })

  it('is not erased unchecked, because no record lists all its backups and directories', () => {
    expect(verdict({ kind: 'erase', isReachable: false })).toMatch(/^unknown: muster cannot list/)
  })

  it('needs no restore, which would lose writes, if the machine that replaces it has its disk', () => {
    expect(known({ kind: 'replace', volumes: [till('a', savedOn('b', 5_000))] })).toBe(
      'at-risk: shop/till keeps its data if the new machine has the old disk. Otherwise only a has the writes to shop/till since 1970-01-01T00:00:05Z, and `muster volume restore shop/till` restores the backup of that time',
    )
  })

  it('is reported with the last backup of a deleted claim', () => {
    const { record } = till('d', savedOn('a', 1))
    const deleted = record ? [{ name: 'pvc-1', claim: CLAIM, record, configMap: '', isRetained: false }] : []
    expect(known({ deleted })).toBe('at-risk: only a has the newest backup of shop/till')
  })
})
