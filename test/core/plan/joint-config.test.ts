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

describe('a majority vote', () => {
  test.each([
    ['among 3 voters is undecided after 1 yes and 0 no votes', 'abc', 'a', '', 'open'],
    ['among 3 voters is won after 2 yes and 0 no votes', 'abc', 'ab', '', 'won'],
    ['among 3 voters is undecided after 1 yes and 1 no votes', 'abc', 'a', 'b', 'open'],
    ['among 3 voters is lost after 1 yes and 2 no votes', 'abc', 'a', 'bc', 'lost'],
    // Exactly half of the votes is not a majority, but is enough to block one.
    ['among 4 voters is undecided after 2 yes and 0 no votes', 'abcd', 'ab', '', 'open'],
    ['among 4 voters is lost after 2 yes and 2 no votes', 'abcd', 'ab', 'cd', 'lost'],
    ['is won if the only voter votes yes', 'a', 'a', '', 'won'],
    ['ignores yes votes from non-voters', 'abc', 'axy', '', 'open'],
  ])('%s', (_, voters, yes, no, expected) => {
    expect(outcome(simpleConfig(ids(voters)), yes, no)).toBe(expected)
  })

  test('is never won if there are no voters', () => {
    expect(outcome(simpleConfig([]), 'abc')).not.toBe('won')
  })
})

describe('a Raft joint-consensus vote', () => {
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

  test('counts a server only once in the list of all voters if the server is in both the old and the new voter set', () => {
    expect(everyVoter(joint)).toEqual(ids('abcde'))
  })
})
