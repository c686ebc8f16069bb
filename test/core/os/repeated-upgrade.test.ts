import { expect, test } from 'vitest'
import {
  answerRepeatedUpgrade,
  failedImagesAfter,
  NO_BACKUP_REASON,
} from '../../../src/core/os/repeated-upgrade.ts'
import { DEFAULT_ROLLOUT_POLICY, type OsRollout } from '../../../src/core/plan/os.ts'

const target = {
  version: 'v2',
  images: [{ digest: 'abc', arch: null, size: null, source: null, signature: null }],
}

test('an upgrade counts as repeated although only the running one takes a snapshot', () => {
  const underWay = {
    target,
    policy: { ...DEFAULT_ROLLOUT_POLICY, snapshot: true },
    isPaused: false,
    isChanging: true,
  }
  const answer = answerRepeatedUpgrade(
    { underWay, failed: [] },
    { target, policy: DEFAULT_ROLLOUT_POLICY },
    false,
  )
  expect(answer?.ok).toBe(true)
})

test('an image does not count as failed because a server could not make its backup', () => {
  const failedWith = (reason: string) =>
    failedImagesAfter([], { target, isBack: false, failed: [{ reason }] } as OsRollout, () => false)
  expect(failedWith(`rack-1: did not reboot: ${NO_BACKUP_REASON}: the disk is full`)).toEqual([])
  expect(failedWith('rack-1: it fell back')).toEqual([{ digest: 'abc', reason: 'rack-1: it fell back' }])
})
