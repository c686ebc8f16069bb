import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { type ContentError, checksumMismatch, nobodyHas } from '../../../../src/host/downloads/errors.ts'
import { delayMissingImage } from '../../../../src/host/os/sources/missing-image.ts'

const image = { name: 'v2', sha256: 'a'.repeat(64) }
const scarce = nobodyHas(image)
const progress = (problem: ContentError | null) => ({
  bytes: 5,
  size: 9,
  from: { origin: 0, peers: 0 },
  problem,
})

beforeEach(() => {
  vi.useFakeTimers()
})
afterEach(() => {
  vi.useRealTimers()
})

test('a machine that downloads an OS image reports a checksum mismatch immediately, but waits ten minutes before reporting that no peer has the image', () => {
  const reported: (string | null)[] = []
  using delayed = delayMissingImage(({ problem }) => void reported.push(problem))
  delayed.onProgress(progress(scarce))
  vi.advanceTimersByTime(599_000)
  expect(reported).toEqual([null])
  vi.advanceTimersByTime(1_000)
  expect(reported).toEqual([null, scarce.message])
  const wrong = checksumMismatch(image, 'there', 'b'.repeat(64))
  delayed.onProgress(progress(wrong))
  expect(reported.at(-1)).toBe(wrong.message)
})

test('a machine waits another ten minutes before reporting an OS image as unavailable if the image was briefly available in between', () => {
  const reported: (string | null)[] = []
  const delayed = delayMissingImage(({ problem }) => void reported.push(problem))
  delayed.onProgress(progress(scarce))
  vi.advanceTimersByTime(500_000)
  delayed.onProgress(progress(null))
  delayed.onProgress(progress(scarce))
  vi.advanceTimersByTime(500_000)
  delayed[Symbol.dispose]()
  vi.advanceTimersByTime(500_000)
  expect(reported).toEqual([null, null, null])
})
