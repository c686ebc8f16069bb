import type { Connection } from '@libp2p/interface'
import { afterEach, expect, it, vi } from 'vitest'
import { shuffled } from '../../../../../src/host/base/shuffled.ts'
import { PeerStore } from '../../../../../src/host/net/p2p/dialling/peer-store.ts'
import { rankRelays } from '../../../../../src/host/net/p2p/relay/relay-candidates.ts'
import { startRelayDialling } from '../../../../../src/host/net/p2p/relay/relay-dialling.ts'

afterEach(() => vi.useRealTimers())

const IP = '192.0.2.7'
const relay = { direct: true, direction: 'outbound' } as Connection

/** Returns the seconds until the machine tries to reach an unconnected peer through a relay. */
async function askedAfter(
  isGreeting: (ip: string, seconds: number) => boolean,
  isDialled = true,
): Promise<number> {
  vi.useFakeTimers()
  const targets = new PeerStore(
    'a',
    () => false,
    () => false,
  )
  const learnt = targets.learn('b', [`/ip4/${IP}/tcp/7946`])
  if (learnt !== null) learnt.target.isDialling = isDialled
  let seconds = 0
  let asked = Number.POSITIVE_INFINITY
  const relayDialling = startRelayDialling({
    self: 'a',
    connections: {
      connectionTo: () => null,
      has: () => false,
      directConnectionTo: (peer) => (peer === 'r' ? relay : null),
      peers: () => ['r'],
    },
    peerStore: targets,
    relay: {
      hasRendezvous: false,
      connect: async () => {
        asked = Math.min(asked, seconds)
      },
    },
    isBlocked: () => false,
    roundTripOf: () => null,
    isHandshakingWith: (ip) => isGreeting(ip, seconds),
  })
  for (; seconds < 20; seconds++) await vi.advanceTimersByTimeAsync(1_000)
  relayDialling.stop()
  return asked
}

it('a machine does not connect to a peer through a relay before it has tried to dial the peer directly', async () => {
  expect(await askedAfter(() => false, false)).toBe(Number.POSITIVE_INFINITY)
})

it('a machine falls back to a relay within 2 s if a peer does not answer, or after about 10 s if the direct handshake hangs', async () => {
  expect(await askedAfter(() => false)).toBeLessThanOrEqual(2)
  expect(await askedAfter((ip, seconds) => ip === IP && seconds < 5)).toBe(5)
  // A handshake that never finishes delays the relay only for a limited time.
  expect(await askedAfter((ip) => ip === IP)).toBeGreaterThanOrEqual(9)
  expect(await askedAfter((ip) => ip === IP)).toBeLessThanOrEqual(11)
})

it('a machine prefers relays that it dialled itself, tries the one with the lowest latency first, and varies the others between attempts', () => {
  const relays = [180, 90, null, 12, 200, 70, 60, 95].map((ms) => ({ isDialled: true, ms }))
  const near = { isDialled: false, ms: 1 }
  const tries = Array.from({ length: 500 }, () => rankRelays(shuffled([...relays, near])))
  expect(new Set(tries.map(([first]) => first?.ms))).toEqual(new Set([12]))
  expect(new Set(tries.flat())).toEqual(new Set(relays))
  expect(rankRelays([near])).toEqual([near])
})

it('a machine tries each member and then the rendezvous as a relay, and repeats that until one of them works', async () => {
  vi.useFakeTimers()
  const members = new Map(['near', 'far'].map((id) => [id, { ...relay, id }]))
  const asked: string[] = []
  let isConnected = false
  const targets = new PeerStore(
    'a',
    () => isConnected,
    () => false,
  )
  targets.requestConnection('b', Number.POSITIVE_INFINITY)

  const relayDialling = startRelayDialling({
    self: 'a',
    connections: {
      connectionTo: () => null,
      has: () => isConnected,
      directConnectionTo: (peer) => members.get(peer) ?? null,
      peers: () => [...members.keys()],
    },
    peerStore: targets,
    relay: {
      hasRendezvous: true,
      connect: async (_, through) => {
        asked.push(through?.id ?? 'rendezvous')
        if (asked.length < 5) throw new Error('the relay refused')
        isConnected = true
      },
    },
    isBlocked: () => false,
    roundTripOf: ({ id }) => (id === 'near' ? 1 : 100),
    isHandshakingWith: () => false,
  })
  await vi.advanceTimersByTimeAsync(60_000)
  relayDialling.stop()

  expect(asked).toEqual(['near', 'far', 'rendezvous', 'near', 'far'])
})
