/** Checks when a machine sets its outdated directories aside. */
import { expect, it, onTestFinished, vi } from 'vitest'
import { COMMIT_GRACE_MS, placedOn } from '../../../src/features/volumes/core/placement.ts'
import { PlacementController } from '../../../src/features/volumes/placement/placement-controller.ts'
import { testDirectory } from '../../directories.ts'
import { CLAIM, viewOf } from './backup-fixtures.ts'
import { TILL, TILL_PATH } from './idle-server.ts'

const MOVED_TO_C = placedOn(
  'c',
  { claim: CLAIM, machine: 'd', path: TILL_PATH, object: TILL },
  { placement: null, onDisk: null, isRepairing: false, epoch: 1, cluster: 'ours' },
)

it('an agent withdraws a moved volume once for each datastore restore, and not when it starts', async () => {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  onTestFinished(() => void vi.useRealTimers())
  let epoch = 1
  const withdraw = vi.fn(async () => null)
  const controller = new PlacementController({
    stateDirectory: testDirectory(),
    machine: { withdraw, swappedAt: Number.NEGATIVE_INFINITY },
    clock: { sleep: async () => undefined, monotonic: () => 0 },
    datastoreEpoch: () => epoch,
    view: () => viewOf('d'),
    isBackupServer: () => false,
  } as never)
  onTestFinished(() => controller.stop())
  controller.replicas.collect = async () => [MOVED_TO_C]

  await vi.advanceTimersByTimeAsync(10_000)
  expect(withdraw).not.toHaveBeenCalled()

  epoch = 2
  await vi.advanceTimersByTimeAsync(10_000)
  expect(withdraw.mock.calls).toMatchObject([[{ path: TILL_PATH, isOutdated: true }]])
  await controller.withdrawOutdatedCopies()
  expect(withdraw).toHaveBeenCalledOnce()
})

it('a machine gives a job that has just put data in place the time to store its placement', async () => {
  const events: string[] = []
  const controller = new PlacementController({
    stateDirectory: testDirectory(),
    machine: { withdraw: async () => null, swappedAt: 1_000 },
    clock: { sleep: async (ms: number) => void events.push(`waited ${ms} ms`), monotonic: () => 3_000 },
    datastoreEpoch: () => 2,
    view: () => viewOf('d'),
    isBackupServer: () => false,
  } as never)
  onTestFinished(() => controller.stop())
  controller.replicas.collect = async () => {
    events.push('asked the servers')
    return []
  }

  await controller.withdrawOutdatedCopies()
  expect(events).toEqual([`waited ${COMMIT_GRACE_MS - 2_000} ms`, 'asked the servers'])
})
