import { mkdirSync, readFileSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { trackFailedImages } from '../../../src/host/os/failed-images.ts'
import { leaderOf, planIn, statusIn } from '../../core/harness.ts'
import { OLD, slotCluster, upgrade } from '../../core/os-harness.ts'
import { testDirectory } from '../../directories.ts'

test('after a failed OS upgrade, a rollout of the previous image clears the os.fell-back warning, but muster still remembers which image failed', async () => {
  const directory = testDirectory()
  const stage = await slotCluster({ count: 3 })
  const cluster = { plan: () => planIn(leaderOf(stage)).plan, status: () => statusIn(stage, leaderOf(stage)) }
  const failedAfterStart = (): string[] => {
    const tracker = trackFailedImages(directory, cluster, () => expect.unreachable())
    tracker.stop()
    return tracker.known().map(({ digest }) => digest)
  }
  const problems = (): string[] =>
    stage.actors.flatMap((actor) => statusIn(stage, actor).problems.map(({ code }) => code))

  stage.bad.set('panic-1', 'the kernel panics')
  upgrade(stage, leaderOf(stage), 'panic-1')
  stage.reconcileUntil(() => cluster.plan().os?.state === 'halted')
  expect(failedAfterStart()).toEqual(['panic-1'])
  expect(problems()).toContain('os.fell-back')

  upgrade(stage, leaderOf(stage), OLD)
  stage.reconcileUntil(() => cluster.plan().os?.moved.length === 3)
  expect(failedAfterStart()).toEqual(['panic-1'])
  expect(problems()).not.toContain('os.fell-back')
})

test('a failed image that cannot be saved is reported once, and is saved when the disk works again', async () => {
  const directory = testDirectory()
  const stage = await slotCluster({ count: 3 })
  const cluster = { plan: () => planIn(leaderOf(stage)).plan, status: () => statusIn(stage, leaderOf(stage)) }
  stage.bad.set('panic-1', 'the kernel panics')
  upgrade(stage, leaderOf(stage), 'panic-1')
  stage.reconcileUntil(() => cluster.plan().os?.state === 'halted')
  const obstacle = join(directory, 'failed-images.json.new')
  mkdirSync(obstacle)
  const onError = vi.fn()
  const tracker = trackFailedImages(directory, cluster, onError)
  tracker.stop()

  for (let poll = 0; poll < 2; poll++) expect(tracker.known()).toMatchObject([{ digest: 'panic-1' }])
  expect(onError).toHaveBeenCalledOnce()

  rmdirSync(obstacle)
  tracker.known()
  expect(readFileSync(join(directory, 'failed-images.json'), 'utf8')).toContain('panic-1')
})
