import { expect, test } from 'vitest'
import { differing, type SeedDigests } from '../../sim/versions/differing.ts'

const ending = (version: string, ...digests: readonly string[]): SeedDigests => ({
  version,
  digests: new Map(digests.map((digest, i) => [`${i + 1}`, digest])),
})

test('comparing simulator runs across Node.js versions passes if all results are identical', () => {
  expect(differing([ending('v22', 'a', 'b'), ending('v24', 'a', 'b'), ending('v26', 'a', 'b')])).toEqual([])
})

test('comparing simulator runs across Node.js versions lists each seed whose result differs or is missing', () => {
  const faults = differing([ending('v22', 'a', 'b'), ending('v24', 'a', 'c'), ending('v26', 'a')])
  expect(faults).toEqual(['seed 2: v22 ends with b, v24 with c', 'seed 2: v22 ends with b, v26 with nothing'])
})

test('the comparison of simulator results across Node.js versions fails if only one version ran, or if a version ran no simulation', () => {
  expect(differing([ending('v24', 'a')])).toEqual(['nothing proven: only one version ran'])
  expect(differing([ending('v22'), ending('v24')])).toEqual(['nothing proven: v22 ran no seed'])
})
