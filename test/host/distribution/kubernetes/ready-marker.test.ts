import { expect, it } from 'vitest'
import { ReadyMarker } from '../../../../src/host/distribution/kubernetes/ready-marker.ts'
import { testDirectory } from '../../../directories.ts'

it('a restarted daemon knows that k3s has been ready, until k3s starts again', async () => {
  const run = testDirectory()
  const marker = new ReadyMarker(run)
  expect(marker.isSet).toBe(false)
  await marker.set()
  expect(new ReadyMarker(run).isSet).toBe(true)
  marker.clear()
  expect([marker.isSet, new ReadyMarker(run).isSet]).toEqual([false, false])
})
