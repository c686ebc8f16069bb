import { expect, test } from 'vitest'
import { formatAgentNames } from '../../../src/core/plan/deferral.ts'

test.each([
  [5, 'a, b, c, d, e'],
  [6, 'a, b, c, d, e and 1 more'],
  [9, 'a, b, c, d, e and 4 more'],
])('a list of %i agents names the first five and counts the others', (count, expected) => {
  const members = [...'abcdefghi'.slice(0, count)].map((name) => ({ id: `id-${name}`, name }))
  const ids = members.map(({ id }) => id).toReversed()
  expect(formatAgentNames({ members } as never, ids as never)).toBe(expected)
})
