import { expect, it } from 'vitest'
import type { DialFailure } from '../../../../src/host/net/p2p/dialling/dial-failure.ts'
import { type ExpectedMachines, peerProblems } from '../../../../src/host/net/p2p/network-problems.ts'

const NOW = Date.parse('2030-01-01T00:01:00Z')
const NO_ANSWER: DialFailure = { kind: 'unreachable', text: 'no answer' }
const ALONE: ExpectedMachines = { isMember: () => false, isWhole: () => false, isOutside: () => false }

const problemsOf = (
  cluster: Partial<ExpectedMachines> = {},
  { failure = NO_ANSWER, peer = null as string | null, forMs = 30_000 } = {},
) =>
  peerProblems(
    [{ written: '192.0.2.1', peer, hosts: new Set(['192.0.2.1']), since: new Date(NOW - forMs), failure }],
    { ...ALONE, ...cluster },
    NOW,
  )

it('an unreachable configured peer address causes a warning after 30 s if some expected machines are not connected', () => {
  expect(problemsOf({}, { forMs: 29_000 })).toEqual([])
  expect(problemsOf()).toMatchObject([{ code: 'network.peer-unreachable', severity: 'warning' }])
})

it('an unreachable configured peer address is reported with severity "info" if all machines of the cluster are connected', () => {
  expect(problemsOf({ isWhole: () => true })).toMatchObject([
    { severity: 'info', message: expect.stringContaining('all machines of the cluster are connected') },
  ])
})

it('an unreachable configured peer address causes no problem report if it is the local router’s public IP', () => {
  expect(problemsOf({ isOutside: (ip) => ip === '192.0.2.1' })).toEqual([])
})

it('an unreachable configured peer address is not reported as a network problem if it belongs to a known member', () => {
  expect(problemsOf({ isMember: (peer) => peer === 'b' }, { peer: 'b' })).toEqual([])
  expect(problemsOf({}, { peer: 'b' })).toHaveLength(1)
})

it('a peer with a different network token causes the warning network.peer-refused, but not within the first 9 s', () => {
  const failure = { kind: 'refused', text: 'it does not know this network’s token' } as const
  expect(problemsOf({}, { failure, forMs: 9_000 })).toEqual([])
  expect(problemsOf({ isWhole: () => true }, { failure })).toMatchObject([
    { code: 'network.peer-refused', severity: 'warning' },
  ])
})
