import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { type ContentError, checksumMismatch, noSourceError } from '../../../../src/host/downloads/errors.ts'
import { delayMissingImage } from '../../../../src/host/os/sources/missing-image.ts'

const image = { name: 'v2', sha256: 'a'.repeat(64) }
const unavailable = noSourceError(image)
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

test('an OS image download reports a checksum mismatch immediately, but reports an unavailable image only after ten minutes', () => {
  const reported: (string | null)[] = []
  using delayed = delayMissingImage(({ problem }) => void reported.push(problem))
  delayed.onProgress(progress(unavailable))
  vi.advanceTimersByTime(599_000)
  expect(reported).toEqual([null])
  vi.advanceTimersByTime(1_000)
  expect(reported).toEqual([null, unavailable.message])
  const wrong = checksumMismatch(image, 'there', 'b'.repeat(64))
  delayed.onProgress(progress(wrong))
  expect(reported.at(-1)).toBe(wrong.message)
})

test('the ten-minute delay before an OS image is reported as unavailable starts again if the image is briefly available', () => {
  const reported: (string | null)[] = []
  const delayed = delayMissingImage(({ problem }) => void reported.push(problem))
  delayed.onProgress(progress(unavailable))
  vi.advanceTimersByTime(500_000)
  delayed.onProgress(progress(null))
  delayed.onProgress(progress(unavailable))
  vi.advanceTimersByTime(500_000)
  delayed[Symbol.dispose]()
  vi.advanceTimersByTime(500_000)
  expect(reported).toEqual([null, null, null])
})
