import { expect, test, vi } from 'vitest'
import { memoize } from '../../../src/host/base/memoize.ts'

test('a memoized function recomputes a result only if the argument is new or was evicted from the cache', () => {
  const compute = vi.fn((bytes: Uint8Array) => bytes.join())
  const memoized = memoize(compute)
  const given = [1, 2, 1, 2, 3, 4, 5, 1]
  expect(given.map((byte) => memoized(Uint8Array.of(byte)))).toEqual(given.map(String))
  expect(compute.mock.calls.join()).toBe('1,2,3,4,5,1')
})
