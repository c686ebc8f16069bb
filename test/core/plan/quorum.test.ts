import { describe, expect, test } from 'vitest'
import {
  isMajority,
  majorityOf,
  quorumShortfallWithout,
  tooFewServers,
} from '../../../src/core/plan/quorum.ts'

/** Upper-case letters are healthy servers: in `ABc`, the third is unhealthy. */
const votersOf = (letters: string) =>
  [...letters].map((letter) => ({ name: letter.toLowerCase(), isHealthy: letter !== letter.toLowerCase() }))

describe('a quorum', () => {
  test.each([
    [1, 1],
    [2, 2],
    [3, 2],
    [4, 3],
    [5, 3],
    [7, 4],
  ])('in a %i-server cluster is reached when the number of votes is %i or more', (all, least) => {
    const ids = Array.from({ length: all }, (_, i) => i)
    expect(majorityOf(all)).toBe(least)
    expect(isMajority(ids, new Set(ids.slice(0, least)))).toBe(true)
    expect(isMajority(ids, new Set(ids.slice(0, least - 1)))).toBe(false)
  })

  test('is not reached if the list of servers is empty', () => {
    expect(isMajority([], new Set())).toBe(false)
  })
})

describe('the quorum check for a reboot', () => {
  test.each([
    ['allows rebooting a healthy server if the cluster has 3 servers, 3 of them healthy', 'ABC', 'a', true],
    ['refuses to reboot a healthy server if the cluster has 3 servers, 2 of them healthy', 'ABc', 'a', false],
    [
      'allows rebooting an unhealthy server if the cluster has 3 servers, 2 of them healthy',
      'ABc',
      'c',
      true,
    ],
    // A cluster of one or two servers loses its quorum whenever a server reboots.
    ['refuses to reboot a healthy server if the cluster has 2 servers, 2 of them healthy', 'AB', 'a', false],
    ['refuses to reboot the cluster’s only server', 'A', 'a', false],
    // An even number of servers tolerates no more failures than the odd number below it.
    ['allows rebooting a healthy server if the cluster has 4 servers, 4 of them healthy', 'ABCD', 'a', true],
    [
      'refuses to reboot a healthy server if the cluster has 4 servers, 3 of them healthy',
      'ABCd',
      'a',
      false,
    ],
    ['allows rebooting a healthy server if the cluster has 5 servers, 4 of them healthy', 'ABCDe', 'a', true],
    [
      'refuses to reboot a healthy server if the cluster has 5 servers, 3 of them healthy',
      'ABCde',
      'a',
      false,
    ],
    [
      'allows rebooting an unhealthy server if the cluster has 5 servers, 3 of them healthy',
      'ABCde',
      'd',
      true,
    ],
    // The machine is not a server, but the servers must still have a quorum.
    ['allows rebooting an agent if the cluster has 3 servers, 2 of them healthy', 'ABc', 'x', true],
    ['refuses to reboot an agent if the cluster has 3 servers, 1 of them healthy', 'Abc', 'x', false],
  ])('%s', (_, all, name, isAllowed) => {
    expect(quorumShortfallWithout(name, { voters: votersOf(all), datastore: null }) === null).toBe(isAllowed)
    expect(quorumShortfallWithout(name, { voters: null, datastore: votersOf(all) }) === null).toBe(isAllowed)
  })

  test('refuses the reboot if either the servers that vote on the plan or the datastore members would lose their quorum', () => {
    expect(quorumShortfallWithout('a', { voters: votersOf('ABC'), datastore: votersOf('ABC') })).toBeNull()
    expect(quorumShortfallWithout('a', { voters: votersOf('ABC'), datastore: votersOf('ABc') })).toEqual({
      group: 'members of the datastore',
      healthyCount: 1,
      totalCount: 3,
      unhealthyNames: ['c'],
    })
    expect(
      quorumShortfallWithout('a', { voters: votersOf('ABc'), datastore: votersOf('ABC') }),
    ).toMatchObject({
      group: 'servers',
    })
  })
})

describe('the quorum check before a server is removed', () => {
  test.each([
    // The dead server of three can be removed, but neither healthy server can.
    ['allows removing an unhealthy server if the cluster has 3 servers, 2 of them healthy', 'ABc', 'c', true],
    ['refuses to remove a healthy server if the cluster has 3 servers, 2 of them healthy', 'ABc', 'a', false],
    // The server votes for its own removal. Three of four servers are healthy before it, and two of three afterwards.
    ['allows removing a healthy server if the cluster has 4 servers, 3 of them healthy', 'ABCd', 'a', true],
    [
      'refuses to remove an unhealthy server if the cluster has 4 servers, 2 of them healthy',
      'ABcd',
      'c',
      false,
    ],
    ['allows removing a healthy server if the cluster has 2 servers, 2 of them healthy', 'AB', 'b', true],
    [
      'refuses to remove an unhealthy server if the cluster has 2 servers, 1 of them healthy',
      'Ab',
      'b',
      false,
    ],
    ['refuses to remove the cluster’s only server', 'A', 'a', false],
  ])('%s', (_, all, name, isAllowed) => {
    expect(quorumShortfallWithout(name, { voters: votersOf(all), datastore: null }, true) === null).toBe(
      isAllowed,
    )
  })
})

test('the warning that restarting a server causes downtime is given only in clusters with fewer than three servers', () => {
  expect(tooFewServers(1, 'nothing works')).toBe('with 1 server nothing works')
  expect(tooFewServers(2, 'nothing works')).toBe('with 2 servers nothing works')
  expect(tooFewServers(3, 'nothing works')).toBeNull()
})
