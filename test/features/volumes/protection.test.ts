import { describe, expect, it } from 'vitest'
import { copiedTimes } from '../../../src/features/volumes/core/protection.ts'
import type { BackupCopy, VolumeRecord } from '../../../src/features/volumes/core/record.ts'
import { defined } from '../../defined.ts'
import { copyOn, savedOn, till } from './backup-fixtures.ts'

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
