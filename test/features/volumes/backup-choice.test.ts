/** Checks each condition that decides which backup is restored, doubted or pruned. */
import { describe, expect, it } from 'vitest'
import { backupsOfFreshVolume } from '../../../src/features/volumes/core/claims.ts'
import { isSameDirectory } from '../../../src/features/volumes/core/copies.ts'
import { lastBackupOf } from '../../../src/features/volumes/core/reservation.ts'
import { undamagedFirst } from '../../../src/features/volumes/core/server-copies.ts'
import {
  alternativesTo,
  chooseSnapshot,
  DAY_MS,
  expiredSnapshots,
  hasShrunk,
  type LocatedSnapshot,
} from '../../../src/features/volumes/core/snapshots.ts'
import { backupOn, copyOn, till } from './backup-fixtures.ts'

const made = (day: number, changes: Partial<LocatedSnapshot> = {}): LocatedSnapshot => ({
  ...backupOn('a', day * DAY_MS),
  bytes: 1e9,
  ...changes,
})
const SHRUNK = { bytes: 1, baseline: 1e9 }
const UNFIT = { kind: 'unfit' } as const
const FOREIGN = { cluster: 'other' }

it.each([
  [4_096, 4_097, true],
  [4_096, 4_096, false],
  [99_999, 1e6, true],
  [100_000, 1e6, false],
  [5_000, 999_999, false],
])('whether a volume of %d bytes has shrunk from %d bytes is %s', (bytes, baseline, isShrunk) => {
  expect(hasShrunk({ bytes, baseline })).toBe(isShrunk)
})

describe('a restore', () => {
  it('trusts the sequence number of a backup that is dated in the future', () => {
    const newest = made(9, { serial: 9 * DAY_MS })
    expect(chooseSnapshot([made(1), newest], { at: null, live: false }, 'ours', 2 * DAY_MS)).toBe(newest)
  })

  it('takes the copy in an undamaged repository', () => {
    const { record } = till('d', {
      copies: [{ ...copyOn('a'), damage: 'a pack is missing' }],
      secondCopy: copyOn('b'),
    })
    expect(undamagedFirst([backupOn('a', 1), backupOn('b', 1)], record).map(({ place }) => place)).toEqual([
      'b',
      'a',
    ])
  })

  it('does not take a volume as recreated because another cluster has backups of its claim', () => {
    expect(backupsOfFreshVolume([made(0), made(0, { ...FOREIGN, volume: 'other' })], till('d'), 0)).toEqual(
      [],
    )
  })

  it('tells the directories of one machine apart', () => {
    expect(isSameDirectory({ machine: 'a', path: '/till' }, { machine: 'a', path: '/books' })).toBe(false)
  })

  it.each([
    ['a much larger backup', made(9, SHRUNK), made(1)],
    ['a newer backup that is almost empty', made(1, UNFIT), made(9, { ...UNFIT, ...SHRUNK })],
    ['a backup dated in the future', made(1, UNFIT), made(9)],
    ['a much newer backup from another cluster', made(1), made(9, { ...FOREIGN, ...UNFIT })],
    ['a much newer backup from another cluster', made(1), made(9, { ...FOREIGN, ...SHRUNK })],
  ])('is not automatic if there is %s (%#)', (doubt, chosen, other) => {
    expect(alternativesTo(chosen, [chosen, other])).toEqual({
      doubts: [expect.stringContaining(doubt)],
      notes: [],
    })
  })

  it.each([
    ['an older backup had shrunk', made(9), made(1, SHRUNK)],
    ['an older live copy has a later date', made(1, { serial: 10 * DAY_MS }), made(9, UNFIT)],
    ['the operator has accepted the smaller size', made(9, { bytes: 1, baseline: 0 }), made(1)],
  ])('has no doubt if %s', (_, chosen, other) => {
    expect(alternativesTo(chosen, [chosen, other]).doubts).toEqual([])
  })
})

describe('the rollback of a deleted claim', () => {
  it.each([
    ['is sound', [made(9)], null],
    ['has shrunk', [made(9, SHRUNK)], 'its last backup is almost empty compared with an earlier one'],
    [
      'is much smaller than an earlier volume',
      [made(9, { bytes: 1 }), made(1, { volume: 'earlier' })],
      'its last backup is almost empty compared with an earlier one',
    ],
    ['is from another cluster', [made(9, FOREIGN)], 'its backups were made by another cluster'],
    ['is inconsistent', [made(9, UNFIT)], 'its last backup may be inconsistent'],
  ])('judges a last backup that %s', (_, backups, doubt) => {
    expect(lastBackupOf(backups, 'ours')).toEqual({ backup: backups[0], doubt })
  })

  it('has no backup to choose from an empty list', () => {
    expect(lastBackupOf([], 'ours')).toBeNull()
  })
})

describe('the last backup of an earlier volume', () => {
  const weekly = (changes: Partial<LocatedSnapshot> = {}) =>
    Array.from({ length: 8 }, (_, week) => made(7 * (week + 1), changes))

  it.each([
    ['is pruned after eight weeks of sound backups', {}, weekly(), true],
    ['outlives backups that have shrunk', {}, weekly(SHRUNK), false],
    ['outlives inconsistent backups', {}, weekly(UNFIT), false],
    ['outlives backups that only have later dates', { serial: 100 * DAY_MS }, weekly(), false],
    ['outlives seven weeks and a backup of its own week', {}, [made(1), ...weekly().slice(1)], false],
  ])('%s', (_, changes, others, isPruned) => {
    const last = made(0, { volume: 'earlier', ...changes })
    expect(expiredSnapshots([last, ...others]).includes(last)).toBe(isPruned)
  })
})
