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

describe('a vote of unchanged voters', () => {
  test.each([
    ['abc', 'a', '', 'open'],
    ['abc', 'ab', '', 'won'],
    ['abc', 'a', 'b', 'open'],
    ['abc', 'a', 'bc', 'lost'],
    // Half of an even number is no majority, and refuses one.
    ['abcd', 'ab', '', 'open'],
    ['abcd', 'ab', 'cd', 'lost'],
    ['a', 'a', '', 'won'],
    ['abc', 'axy', '', 'open'],
  ])('among %s, with yes of %s and no of %s, is %s', (voters, yes, no, expected) => {
    expect(outcome(simpleConfig(ids(voters)), yes, no)).toBe(expected)
  })

  test('among nobody is never won', () => {
    expect(outcome(simpleConfig([]), 'abc')).not.toBe('won')
  })
})

describe('a vote while the voters change', () => {
  const joint = { outgoing: ids('abc'), incoming: ids('cde') }

  test('is won by a majority of both sets, and by none of one alone', () => {
    expect(outcome(joint, 'ab')).toBe('open')
    expect(outcome(joint, 'cde')).toBe('open')
    expect(outcome(joint, 'bcd')).toBe('won')
  })

  test('is lost where either set can reach no majority any more', () => {
    expect(outcome(joint, 'bc', 'de')).toBe('lost')
    expect(outcome(joint, 'de', 'ab')).toBe('lost')
    expect(outcome(joint, 'ad', 'be')).toBe('open')
  })

  test('asks each voter once', () => {
    expect(everyVoter(joint)).toEqual(ids('abcde'))
  })
})
