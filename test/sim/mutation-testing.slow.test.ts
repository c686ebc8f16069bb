import { describe, expect, test } from 'vitest'
import { judge } from '../../sim/mutation-testing/judge.ts'
import { allSites } from '../../sim/mutation-testing/sites.ts'

describe('the judges', () => {
  const unsaid = allSites().find(
    ({ file, change }) =>
      file === 'bootstrap/bootstrap.ts' &&
      change.startsWith('statement dropped: persist(step, { founding: { ...'),
  )

  test.each([
    ['unit', { seeds: 0, units: true }],
    ['sim', { seeds: 20, units: false }],
  ] as const)(
    '%s: notices a promise that is never written down',
    { timeout: 120_000 },
    async (name, bounds) => {
      if (unsaid === undefined) throw new Error('the promise is not written down there any more')
      expect(await judge(unsaid, bounds)).toMatchObject({ fate: 'killed', judge: name })
    },
  )
})
