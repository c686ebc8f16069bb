import { describe, expect, test } from 'vitest'
import { isMajority, majorityOf, quorumLackWithout, tooFewServers } from '../../../src/core/plan/quorum.ts'

/** Upper-case letters are healthy servers: in `ABc`, the third is unhealthy. */
const votersOf = (letters: string) =>
  [...letters].map((letter) => ({ name: letter.toLowerCase(), isWell: letter !== letter.toLowerCase() }))

describe('a majority', () => {
  test.each([
    [1, 1],
    [2, 2],
    [3, 2],
    [4, 3],
    [5, 3],
    [7, 4],
  ])('of %i voters is at least %i', (all, least) => {
    const ids = Array.from({ length: all }, (_, i) => i)
    expect(majorityOf(all)).toBe(least)
    expect(isMajority(ids, new Set(ids.slice(0, least)))).toBe(true)
    expect(isMajority(ids, new Set(ids.slice(0, least - 1)))).toBe(false)
  })

  test('does not exist in an empty voter set', () => {
    expect(isMajority([], new Set())).toBe(false)
  })
})

describe('the quorum check for a reboot (one letter for each server, upper case if healthy)', () => {
  test.each([
    ['ABC', 'a', true],
    ['ABc', 'a', false],
    ['ABc', 'c', true],
    // A cluster of one or two servers can never spare one.
    ['AB', 'a', false],
    ['A', 'a', false],
    // An even number of servers tolerates no more failures than the odd number below it.
    ['ABCD', 'a', true],
    ['ABCd', 'a', false],
    ['ABCDe', 'a', true],
    ['ABCde', 'a', false],
    ['ABCde', 'd', true],
    // The machine is not a server, but the servers must still have a quorum.
    ['ABc', 'x', true],
    ['Abc', 'x', false],
  ])('with the servers "%s" allows rebooting "%s": %s', (all, name, mayGo) => {
    expect(quorumLackWithout(name, { voters: votersOf(all), datastore: null }) === null).toBe(mayGo)
    expect(quorumLackWithout(name, { voters: null, datastore: votersOf(all) }) === null).toBe(mayGo)
  })

  test('requires a quorum of both the voters and the datastore members', () => {
    expect(quorumLackWithout('a', { voters: votersOf('ABC'), datastore: votersOf('ABC') })).toBeNull()
    expect(quorumLackWithout('a', { voters: votersOf('ABC'), datastore: votersOf('ABc') })).toEqual({
      among: 'members of the datastore',
      well: 1,
      all: 3,
      unwell: ['c'],
    })
    expect(quorumLackWithout('a', { voters: votersOf('ABc'), datastore: votersOf('ABC') })).toMatchObject({
      among: 'servers',
    })
  })
})

describe('the quorum check for a removal (one letter for each server, upper case if healthy)', () => {
  test.each([
    // The dead server of three can be removed, but neither healthy server can.
    ['ABc', 'c', true],
    ['ABc', 'a', false],
    // The server signs its own removal, which gives three of four, then two of three.
    ['ABCd', 'a', true],
    ['ABcd', 'c', false],
    ['AB', 'b', true],
    ['Ab', 'b', false],
    ['A', 'a', false],
  ])('with the servers "%s" allows removing "%s": %s', (all, name, mayGo) => {
    expect(quorumLackWithout(name, { voters: votersOf(all), datastore: null }, true) === null).toBe(mayGo)
  })
})

test('a downtime warning is produced for fewer than three servers only', () => {
  expect(tooFewServers(1, 'nothing works')).toBe('with 1 server nothing works')
  expect(tooFewServers(2, 'nothing works')).toBe('with 2 servers nothing works')
  expect(tooFewServers(3, 'nothing works')).toBeNull()
})
