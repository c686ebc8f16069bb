import { expect, test } from 'vitest'
import { differing, type SeedDigests } from '../../sim/versions/differing.ts'

const ending = (version: string, ...digests: readonly string[]): SeedDigests => ({
  version,
  digests: new Map(digests.map((digest, i) => [`${i + 1}`, digest])),
})

test('versions that end alike are fine', () => {
  expect(differing([ending('v22', 'a', 'b'), ending('v24', 'a', 'b'), ending('v26', 'a', 'b')])).toEqual([])
})

test('each seed is named that one version ends otherwise, or did not play', () => {
  const faults = differing([ending('v22', 'a', 'b'), ending('v24', 'a', 'c'), ending('v26', 'a')])
  expect(faults).toEqual(['seed 2: v22 ends with b, v24 with c', 'seed 2: v22 ends with b, v26 with nothing'])
})

test('one version alone, or none that played, proves nothing', () => {
  expect(differing([ending('v24', 'a')])).toEqual(['nothing proven: only one version played'])
  expect(differing([ending('v22'), ending('v24')])).toEqual(['nothing proven: v22 played no seed'])
})
