import { describe, expect, it } from 'vitest'
import { toListedVolume } from '../../../src/features/volumes/core/listing.ts'
import { BACKUP_ANNOTATION, parseBackupPolicy } from '../../../src/features/volumes/core/policy.ts'
import { problemsOfVolume } from '../../../src/features/volumes/core/problems.ts'
import {
  copiedTimes,
  existingBackupTime,
  findOffSiteCopy,
  findOtherBackupServer,
  isBackupOnSameMachine,
} from '../../../src/features/volumes/core/protection.ts'
import type { BackupCopy, VolumeRecord } from '../../../src/features/volumes/core/record.ts'
import { defined } from '../../defined.ts'
import { copyOn, savedOn, till, viewOf } from './backup-fixtures.ts'

const EARLIER = 1
const NEWEST = 2

/** A volume on a whose newest backup is on b and in a bucket. The bucket also has an earlier, sound backup. */
function copiedOffSite(backup: Partial<VolumeRecord['backup']> = {}, copy: Partial<BackupCopy> = {}) {
  const saved = savedOn('b', NEWEST)
  return till('a', {
    ...saved,
    backup: { ...defined(saved.backup), ...backup },
    copies: [copyOn('b'), { ...copyOn('bucket'), ...copy }],
    copiedAt: { bucket: EARLIER },
  })
}

describe('the off-site copy of a volume', () => {
  it.each([
    ['is the newest backup if that is sound', {}, {}, { bucket: NEWEST }],
    ['is not a backup that has shrunk', { isShrunk: true }, {}, { bucket: EARLIER }],
    ['is not an inconsistent backup', { kind: 'unfit' as const }, {}, { bucket: EARLIER }],
    ['is not a backup whose upload failed', {}, { fault: { message: '', hint: '' } }, { bucket: EARLIER }],
    ['is nothing in a damaged repository', {}, { damage: 'a pack is missing' }, {}],
  ])('%s', (_, backup, copy, times) => {
    expect(copiedTimes(defined(copiedOffSite(backup, copy).record))).toEqual(times)
  })
})

describe('a volume’s newest backup', () => {
  const damaged = { ...copyOn('b'), damage: 'a pack is missing' }

  it.each([
    ['is safe on another server', savedOn('b', NEWEST), '', 'b'],
    ['is not safe on the volume’s own machine', savedOn('a', NEWEST), '', null],
    ['is not safe on an unreachable server', savedOn('b', NEWEST), 'b', null],
    ['is not safe on a former server', savedOn('d', NEWEST), '', null],
    ['is not safe in a damaged repository', { ...savedOn('b', NEWEST), copies: [damaged] }, '', null],
    ['is not safe before disaster recovery', { ...savedOn('b', NEWEST), cluster: 'lost' }, '', null],
  ])('%s', (_, record, unreachable, server) => {
    expect(findOtherBackupServer(till('a', record), viewOf('a', {}, unreachable))).toBe(server)
  })

  it('counts as being on the volume’s own machine only if no other server has it', () => {
    const isOnSameMachine = (servers: string) =>
      isBackupOnSameMachine(till('a', savedOn(servers, NEWEST)), viewOf('a'))
    expect(['a', 'ab', 'b'].map(isOnSameMachine)).toEqual([true, false, false])
  })

  it('counts as off site only beside the app’s datastore backup, and not before disaster recovery', () => {
    const copyAt = (location: string, cluster: string) =>
      findOffSiteCopy(copiedOffSite(), viewOf('a', { cluster, destinationsWithApp: () => [location] }))?.at
    expect([copyAt('bucket', 'ours'), copyAt('folder', 'ours'), copyAt('bucket', 'new')]).toEqual([
      NEWEST,
      undefined,
      undefined,
    ])
  })

  it.each([
    ['while its server is a member', savedOn('b', NEWEST), NEWEST],
    ['unless its server has left', savedOn('x', NEWEST), null],
    [
      'or else gives way to an off-site backup',
      { ...savedOn('x', NEWEST), copiedAt: { bucket: EARLIER } },
      EARLIER,
    ],
  ])('is reported %s', (_, record, at) => {
    expect(existingBackupTime(till('a', record).record, viewOf('a'))).toBe(at)
  })
})

describe('the list of volumes', () => {
  const withoutBackups = { ...till('d'), policy: parseBackupPolicy({ [BACKUP_ANNOTATION]: 'none' }) }

  it.each([
    [
      'shows a backup that exists',
      till('d', savedOn('b', NEWEST)),
      { backup: { at: NEWEST }, isScheduled: true },
    ],
    [
      'hides a backup that has left with its server',
      till('d', savedOn('x', NEWEST)),
      { backup: null, places: [] },
    ],
    [
      'hides the lost cluster’s backup, which disaster recovery has not found yet',
      till('d', { ...savedOn('b', NEWEST), cluster: 'lost' }),
      { backup: null, isAwaitingRestore: true },
    ],
    ['shows no protection for a new volume', { ...till('d'), record: null }, { backup: null, offSite: null }],
    ['shows no protection before the first backup', till('d'), { backup: null, offSite: null }],
    ['promises no backups if the claim disables them', withoutBackups, { isScheduled: false }],
  ])('%s', (_, volume, listed) => {
    expect(toListedVolume(volume, viewOf('a'))).toMatchObject(listed)
  })

  it('promises no backups if the cluster disables them', () => {
    expect(toListedVolume(till('d'), viewOf('a', { backupIntervalMs: 0 })).isScheduled).toBe(false)
  })
})

it('the status warns of a backup that has shrunk', () => {
  expect(problemsOfVolume(copiedOffSite({ isShrunk: true }), viewOf('a'))).toMatchObject([
    { code: 'volume.shrunk.shop/till' },
  ])
})
