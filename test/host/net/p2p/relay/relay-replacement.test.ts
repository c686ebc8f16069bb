import type { Connection } from '@libp2p/interface'
import { expect, it, onTestFinished, vi } from 'vitest'
import { replaceRelays } from '../../../../../src/host/net/p2p/relay/relay-replacement.ts'
import {
  relayedAddress,
  rendezvousAddress,
} from '../../../../../src/host/net/p2p/relay/relayed-connection.ts'

it('a connection through a rendezvous moves to the first member that can relay it, and is retried with backoff until then', async () => {
  vi.useFakeTimers()
  const members = new Map(
    ['near', 'middle', 'far'].map((id) => [id, { id, direct: true, direction: 'outbound' } as Connection]),
  )
  const latencies: Readonly<Record<string, number>> = { near: 1, middle: 50, far: 100 }
  const viaRendezvous = { direct: false, remoteAddr: rendezvousAddress(null) } as Connection
  let ableMember: string | null = null
  let asked: string[] = []
  let isMoved = false

  const stop = replaceRelays({
    self: 'a',
    connections: {
      connectionTo: (peer) => (peer === 'b' && !isMoved ? viaRendezvous : null),
      has: () => true,
      directConnectionTo: (peer) => members.get(peer) ?? null,
      peers: () => ['b', ...members.keys()],
    },
    relay: {
      latencyFrom: async () => null,
      connect: async (_, through) => {
        asked.push(through?.id ?? '')
        if (through?.id !== ableMember) throw new Error('the relay refused')
        isMoved = true
      },
    },
    isBlocked: () => false,
    isOverTcp: () => false,
    roundTripOf: ({ id }) => latencies[id] ?? null,
  })
  onTestFinished(() => {
    stop()
    vi.useRealTimers()
  })

  // The attempts start after 5, 10, 20 and 40 s.
  await vi.advanceTimersByTimeAsync(60_000)
  expect(asked).toEqual(Array.from({ length: 4 }, () => ['near', 'middle', 'far']).flat())

  asked = []
  ableMember = 'middle'
  await vi.advanceTimersByTimeAsync(300_000)
  expect(asked).toEqual(['near', 'middle'])
})

it('a connection moves to another relay after a minute if its relay forwards no UDP, even if the other is slower', async () => {
  vi.useFakeTimers()
  const current = '12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN'
  const latencies: Readonly<Record<string, number | null>> = { [current]: 1, unmeasured: null, slower: 30 }
  const members = new Map(
    Object.keys(latencies).map((id) => [id, { id, remotePeer: id, direct: true } as unknown as Connection]),
  )
  const relayed = { direct: false, remoteAddr: relayedAddress(current, current) } as Connection
  const asked: string[] = []

  const stop = replaceRelays({
    self: 'a',
    connections: {
      connectionTo: (peer) => (peer === 'b' ? relayed : null),
      has: () => true,
      directConnectionTo: (peer) => members.get(peer) ?? null,
      peers: () => ['b', ...members.keys()],
    },
    relay: {
      latencyFrom: async (_, { id }) => latencies[id] ?? null,
      connect: async (_, through) => void asked.push(through?.id ?? ''),
    },
    isBlocked: () => false,
    isOverTcp: () => true,
    roundTripOf: () => 1,
  })
  onTestFinished(() => {
    stop()
    vi.useRealTimers()
  })

  await vi.advanceTimersByTimeAsync(60_000)
  expect(asked).toEqual([])
  await vi.advanceTimersByTimeAsync(45_000)
  expect(asked).toEqual(['slower'])
})
