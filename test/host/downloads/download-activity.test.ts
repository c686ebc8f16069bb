import { expect, it, onTestFinished, vi } from 'vitest'
import type { Content } from '../../../src/host/downloads/content.ts'
import { watchDownloadActivity } from '../../../src/host/downloads/download-activity.ts'
import { useFakeClock } from '../base/faults.ts'

it('a download advances only while it gets further than it has been before', () => {
  useFakeClock()
  let bytes = 0
  let isAdvancing = false
  const activeDownloads = () =>
    [{ artefact: { sha256: 'a' }, progress: { bytes } }] as unknown as ReturnType<Content['activeDownloads']>
  onTestFinished(
    watchDownloadActivity({ activeDownloads }, (value) => {
      isAdvancing = value
    }),
  )

  const samples = [0, 10, 11, 11, 0, 5, 12].map((value) => {
    bytes = value
    vi.advanceTimersByTime(30_000)
    return isAdvancing
  })
  expect(samples).toEqual([false, true, true, false, false, false, true])
})
