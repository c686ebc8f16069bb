/** Checks each condition that decides whether a server backs up a volume, copies a backup or drops a record. */
import { describe, expect, it } from 'vitest'
import {
  deletedVolumeProblems,
  mayDropRecord,
  needsCopy,
} from '../../../src/features/volumes/core/deleted-volumes.ts'
import { nextJob, selectBackupServer, selectDefaultTarget } from '../../../src/features/volumes/core/jobs.ts'
import {
  BACKUP_ANNOTATION,
  PAUSE_ANNOTATION,
  parseBackupPolicy,
} from '../../../src/features/volumes/core/policy.ts'
import type { ClusterView, LocalVolume, VolumeRecord } from '../../../src/features/volumes/core/record.ts'
import { defined } from '../../defined.ts'
import { CLAIM, copyOn, savedOn, till, viewOf } from './backup-fixtures.ts'
import { orderOf } from './idle-server.ts'

const MINUTE = 60_000
const FAULT = { message: 'it is down', hint: '' }
const WITH_BUCKET = { offSiteLocations: ['bucket'] }

interface Circumstances extends Partial<ClusterView> {
  readonly unreachable?: string
  readonly sinceJob?: number
}

/** Returns the view of each reachable server. */
const viewsOf = ({ unreachable = '', ...changes }: Circumstances): ClusterView[] =>
  [...'abc'].filter((self) => !unreachable.includes(self)).map((self) => viewOf(self, changes, unreachable))

describe('the job for a volume on the agent d', () => {
  const saved = savedOn('ab', 0)
  const inBucket = { ...saved, copies: [copyOn('a'), copyOn('bucket')] }
  const lost = savedOn('x', 0)
  const withoutBackups = (volume: LocalVolume) => ({
    ...volume,
    policy: parseBackupPolicy({ [BACKUP_ANNOTATION]: 'none' }),
  })

  it.for<[string, LocalVolume, Circumstances, string[]]>([
    ['all places have the backup', till('d', inBucket), { ...WITH_BUCKET, now: 10 * MINUTE }, []],
    ['the bucket lacks the backup', till('d', saved), { ...WITH_BUCKET, now: 10 * MINUTE }, ['a: copy']],
    ['a second server lacks the backup', till('d', savedOn('a', 0)), {}, ['a: copy']],
    ['the bucket lacks a backup that is no longer wanted', withoutBackups(till('d', saved)), WITH_BUCKET, []],
    [
      'the bucket lacks a backup whose server is unreachable',
      till('d', saved),
      { ...WITH_BUCKET, now: 10 * MINUTE, unreachable: 'a' },
      ['b: back up'],
    ],
    [
      'only its backup server is unreachable',
      till('d', inBucket),
      { ...WITH_BUCKET, now: 10 * MINUTE, unreachable: 'a' },
      [],
    ],
    [
      'its backup server has been demoted',
      till('d', { ...saved, keeper: 'd' }),
      { now: 10 * MINUTE },
      ['b: back up'],
    ],
    ['its backup has left with its server', till('d', lost), {}, ['a: back up']],
    ['a job has just tried to replace that backup', till('d', lost), { sinceJob: 0 }, []],
    ['the replacement of that backup has failed', till('d', { ...lost, fault: FAULT }), {}, []],
    ['its recovery has just failed', till('d', { cluster: 'lost', triedAt: 0 }), {}, []],
    ['a former machine has an outdated copy', till('d', { ...saved, left: ['c'] }), {}, ['a: retire']],
    [
      'the server of a new request is unreachable',
      till('d', { order: orderOf({ step: 'ordered' }) }),
      { unreachable: 'b' },
      ['a: undo', 'c: undo'],
    ],
  ])('if %s', ([, volume, circumstances, jobs]) => {
    const elapsed = { sinceRenewal: 0, sinceAnnouncement: 0, sinceJob: circumstances.sinceJob ?? MINUTE }
    const due = viewsOf(circumstances).map((view) => `${view.self}: ${nextJob(volume, view, elapsed)}`)
    expect(due.filter((job) => !job.endsWith('null'))).toEqual(jobs)
  })
})

it('a server whose disk was full stores no backup, until it retries by itself after five minutes', () => {
  const choice = (self: string, now: number) =>
    selectBackupServer(till('d', { full: { a: 0 } }), viewOf(self, { now }))?.id
  expect([choice('a', 0), choice('b', 5 * MINUTE), choice('a', 5 * MINUTE)]).toEqual(['b', 'b', 'a'])
})

it('a volume follows another volume of its machine that is being moved', () => {
  expect(selectDefaultTarget(till('d'), [till('d', { order: orderOf({ to: 'b' }) })], ['a', 'b'])).toBe('b')
})

it('a pause limit that is not a duration gives way to the default', () => {
  expect(parseBackupPolicy({ [PAUSE_ANNOTATION]: 'short' }).method).toEqual({
    kind: 'paused',
    pauseMs: 2_000,
  })
})

describe('the last backup of a deleted claim', () => {
  const saved = savedOn('bc', 0)
  const offSite = (changes: object = {}) => ({
    ...saved,
    copies: [copyOn('b'), { ...copyOn('bucket'), ...changes }],
  })
  const deleted = (fields: Partial<VolumeRecord>) => ({
    name: 'pvc-1',
    claim: CLAIM,
    record: defined(till('d', fields).record),
    configMap: '',
    isRetained: false,
  })

  it.for<[string, Partial<VolumeRecord>, Circumstances, { copies?: string; drops?: string }]>([
    ['is off site', { ...offSite(), hasFinalBackup: true }, WITH_BUCKET, { drops: 'b' }],
    ['is off site, and its server is unreachable', offSite(), { unreachable: 'b' }, { drops: 'a' }],
    [
      'is off site, and its server was demoted',
      { ...savedOn('d', 0), copies: [copyOn('d'), copyOn('bucket')] },
      {},
      { drops: 'a' },
    ],
    [
      'is off site, and on one server',
      { ...offSite(), storedOn: { at: 0, servers: ['b'] } },
      {},
      { copies: 'b', drops: 'b' },
    ],
    ['has not been uploaded', saved, WITH_BUCKET, { copies: 'b' }],
    ['could not be uploaded', offSite({ fault: FAULT }), {}, { copies: 'b' }],
    ['is in a damaged repository off site', offSite({ damage: 'a pack is missing' }), {}, { copies: 'b' }],
    [
      'is missing from a new location',
      offSite(),
      { offSiteLocations: ['bucket', 'folder'] },
      { copies: 'b' },
    ],
    ['is a final backup without an off-site location', { ...saved, hasFinalBackup: true }, {}, {}],
    ['is a scheduled backup on two servers', saved, {}, { drops: 'b' }],
    ['is a scheduled backup on one server', savedOn('b', 0), {}, { copies: 'b' }],
    [
      'was on a removed server',
      { ...savedOn('x', 0), hasFinalBackup: true },
      { ...WITH_BUCKET, removed: ['x'] },
      { drops: 'a' },
    ],
    ['was made by a lost cluster', { ...saved, cluster: 'lost' }, WITH_BUCKET, { drops: 'a' }],
    ['does not exist', {}, WITH_BUCKET, { drops: 'a' }],
  ])(
    'decides which server copies it, and which drops its record, if it %s',
    ([, fields, circumstances, expected]) => {
      const volume = deleted(fields)
      const serversThat = (test: (view: ClusterView) => boolean) =>
        viewsOf(circumstances)
          .filter(test)
          .map(({ self }) => self)
          .join() || undefined
      expect({
        copies: serversThat((view) => needsCopy(volume, view)),
        drops: serversThat((view) => mayDropRecord(volume.record, view)),
      }).toEqual(expected)
    },
  )

  it.for<[string, Partial<VolumeRecord>, string]>([
    ['b has not copied it yet', saved, ''],
    ['it is on b, which is unreachable', saved, 'b'],
    ['it is on d, which is no longer a server', savedOn('d', 0), ''],
    ['it is down', offSite({ fault: FAULT }), ''],
    ['a pack is missing', offSite({ damage: 'a pack is missing' }), ''],
  ])('is reported as missing off site, because %s', ([reason, fields, unreachable]) => {
    expect(deletedVolumeProblems([deleted(fields)], viewOf('a', WITH_BUCKET, unreachable))).toMatchObject([
      { message: expect.stringContaining(`missing from bucket: ${reason}`) },
    ])
  })

  it.for<[string, Partial<VolumeRecord>, string[]]>([
    ['a location that only another server has', offSite(), []],
    ['a removed server', savedOn('x', 0), ['x']],
  ])('is not reported for %s', ([, fields, removed]) => {
    expect(
      deletedVolumeProblems([deleted(fields)], viewOf('a', { offSiteLocations: ['folder'], removed })),
    ).toEqual([])
  })
})
