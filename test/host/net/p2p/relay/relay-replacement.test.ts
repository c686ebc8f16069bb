import type { Connection } from '@libp2p/interface'
import { expect, it, onTestFinished, vi } from 'vitest'
import { replaceRelays } from '../../../../../src/host/net/p2p/relay/relay-replacement.ts'
import { rendezvousAddress } from '../../../../../src/host/net/p2p/relay/relayed-connection.ts'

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
      to: (peer) => (peer === 'b' && !isMoved ? viaRendezvous : null),
      has: () => true,
      direct: (peer) => members.get(peer) ?? null,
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
