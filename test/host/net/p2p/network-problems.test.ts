import { expect, it, onTestFinished, vi } from 'vitest'
import type { DialFailure } from '../../../../src/host/net/p2p/dialling/dial-failure.ts'
import {
  type ExpectedMachines,
  peerProblems,
  watchNetworkProblems,
} from '../../../../src/host/net/p2p/network-problems.ts'

const NOW = Date.parse('2030-01-01T00:01:00Z')
const NO_ANSWER: DialFailure = { kind: 'unreachable', text: 'no answer' }
const ALONE: ExpectedMachines = {
  isMember: () => false,
  areAllConnected: () => false,
  isSitePublicIp: () => false,
}

const problemsOf = (
  cluster: Partial<ExpectedMachines> = {},
  { failure = NO_ANSWER, peer = null as string | null, forMs = 30_000 } = {},
) =>
  peerProblems(
    [
      {
        configuredAs: '192.0.2.1',
        peer,
        hosts: new Set(['192.0.2.1']),
        since: new Date(NOW - forMs),
        failure,
      },
    ],
    { ...ALONE, ...cluster },
    NOW,
  )

it('a machine warns about an address in discovery.peers that has been unreachable for 30 s, if some expected machines are not connected', () => {
  expect(problemsOf({}, { forMs: 29_000 })).toEqual([])
  expect(problemsOf()).toMatchObject([{ code: 'network.peer-unreachable', severity: 'warning' }])
})

it('a machine reports an unreachable address in discovery.peers only at severity "info" if all members are connected anyway', () => {
  expect(problemsOf({ areAllConnected: () => true })).toMatchObject([
    { severity: 'info', message: expect.stringContaining('all machines of the cluster are connected') },
  ])
})

it('a machine does not report an unreachable address in discovery.peers if the address is the public IP of the machine’s own router', () => {
  expect(problemsOf({ isSitePublicIp: (ip) => ip === '192.0.2.1' })).toEqual([])
})

it('a machine reports no network problem for an unreachable address in discovery.peers if the address belongs to a known member', () => {
  expect(problemsOf({ isMember: (peer) => peer === 'b' }, { peer: 'b' })).toEqual([])
  expect(problemsOf({}, { peer: 'b' })).toHaveLength(1)
})

it('a peer with a different network token causes the warning network.peer-refused, but not within the first 9 s', () => {
  const failure = { kind: 'refused', text: 'it does not know this network’s token' } as const
  expect(problemsOf({}, { failure, forMs: 9_000 })).toEqual([])
  expect(problemsOf({ areAllConnected: () => true }, { failure })).toMatchObject([
    { code: 'network.peer-refused' },
  ])
})

it('a machine reopens a failed mDNS socket once a minute, and reports the failure until that succeeds', async () => {
  vi.useFakeTimers()
  let isPortTaken = true
  let error: Error | null = new Error('bind EADDRINUSE')
  const renew = vi.fn(async () => {
    if (!isPortTaken) error = null
  })
  const nothing = async (): Promise<void> => undefined
  const problems = watchNetworkProblems({
    addresses: () => [],
    labels: () => [],
    multicast: { begin: nothing, retag: nothing, end: nothing, renew, error: () => error },
    redial: { failingAddresses: () => [] },
    cluster: ALONE,
    onAddresses: () => undefined,
    onMoved: () => undefined,
  })
  onTestFinished(() => {
    problems.stop()
    vi.useRealTimers()
  })
  const codes = (): string[] => problems.all().map(({ code }) => code)

  await vi.advanceTimersByTimeAsync(100_000)
  expect(renew).toHaveBeenCalledOnce()
  expect(codes()).toEqual(['network.no-mdns-socket'])

  isPortTaken = false
  await vi.advanceTimersByTimeAsync(200_000)
  expect(renew).toHaveBeenCalledTimes(2)
  expect(codes()).not.toContain('network.no-mdns-socket')
})

it('a machine announces its addresses at a later check if listing them fails', async () => {
  vi.useFakeTimers()
  const onAddresses = vi.fn()
  const problems = watchNetworkProblems({
    addresses: vi
      .fn(() => [])
      .mockImplementationOnce(() => {
        throw new Error('too many open files')
      }),
    labels: () => [],
    multicast: null,
    redial: { failingAddresses: () => [] },
    cluster: ALONE,
    onAddresses,
    onMoved: () => undefined,
  })
  problems.refresh()

  await vi.advanceTimersByTimeAsync(75_000)
  problems.stop()
  vi.useRealTimers()
  expect(onAddresses).toHaveBeenCalledOnce()
})
