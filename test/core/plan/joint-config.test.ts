import { describe, expect, test } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import {
  everyVoter,
  type JointConfig,
  simpleConfig,
  voteOutcome,
} from '../../../src/core/plan/joint-config.ts'

const ids = (names: string) => [...names].map(nodeId)
const outcome = (electorate: JointConfig, yes: string, no = '') =>
  voteOutcome(electorate, new Set(ids(yes)), new Set(ids(no)))

describe('a majority vote (one letter for each voter)', () => {
  test.each([
    ['abc', 'a', '', 'open'],
    ['abc', 'ab', '', 'won'],
    ['abc', 'a', 'b', 'open'],
    ['abc', 'a', 'bc', 'lost'],
    // Exactly half of the votes is not a majority, but is enough to block one.
    ['abcd', 'ab', '', 'open'],
    ['abcd', 'ab', 'cd', 'lost'],
    ['a', 'a', '', 'won'],
    ['abc', 'axy', '', 'open'],
  ])('among "%s", with yes from "%s" and no from "%s", is %s', (voters, yes, no, expected) => {
    expect(outcome(simpleConfig(ids(voters)), yes, no)).toBe(expected)
  })

  test('is never won if the set is empty', () => {
    expect(outcome(simpleConfig([]), 'abc')).not.toBe('won')
  })
})

describe('a joint-consensus vote', () => {
  const joint = { outgoing: ids('abc'), incoming: ids('cde') }

  test('is won only with majorities of both voter sets', () => {
    expect(outcome(joint, 'ab')).toBe('open')
    expect(outcome(joint, 'cde')).toBe('open')
    expect(outcome(joint, 'bcd')).toBe('won')
  })

  test('is lost once either voter set cannot reach a majority', () => {
    expect(outcome(joint, 'bc', 'de')).toBe('lost')
    expect(outcome(joint, 'de', 'ab')).toBe('lost')
    expect(outcome(joint, 'ad', 'be')).toBe('open')
  })

  test('lists a voter only once even if it is in both voter sets', () => {
    expect(everyVoter(joint)).toEqual(ids('abcde'))
  })
})
