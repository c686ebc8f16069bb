import { expect, test } from 'vitest'
import { differing, type SeedDigests } from '../../sim/versions/differing.ts'

const resultsOf = (version: string, ...digests: readonly string[]): SeedDigests => ({
  version,
  digests: new Map(digests.map((digest, i) => [`${i + 1}`, digest])),
})

test('comparing simulator runs across Node.js versions passes if all results are identical', () => {
  expect(
    differing([resultsOf('v22', 'a', 'b'), resultsOf('v24', 'a', 'b'), resultsOf('v26', 'a', 'b')]),
  ).toEqual([])
})

test('comparing simulator runs across Node.js versions lists each seed whose result differs or is missing', () => {
  const differences = differing([
    resultsOf('v22', 'a', 'b'),
    resultsOf('v24', 'a', 'c'),
    resultsOf('v26', 'a'),
  ])
  expect(differences).toEqual([
    'seed 2: v22 ends with b, v24 with c',
    'seed 2: v22 ends with b, v26 with nothing',
  ])
})

test('the comparison of simulator results across Node.js versions fails if only one version ran, or if a version ran no simulation', () => {
  expect(differing([resultsOf('v24', 'a')])).toEqual(['nothing proven: only one version ran'])
  expect(differing([resultsOf('v22'), resultsOf('v24')])).toEqual(['nothing proven: v22 ran no seed'])
})
