import { expect, it } from 'vitest'
import { MdnsPacing } from '../../../../../src/host/net/p2p/discovery/mdns-pacing.ts'

/** A linear congruential generator, so that every run draws the same numbers. */
function seededRandom(): () => number {
  let state = 1
  return () => {
    state = (state * 48_271) % 2_147_483_647
    return state / 2_147_483_647
  }
}

interface Packet {
  readonly ip: string
  readonly isQuery: boolean
}

/**
 * Returns the number of packets in each second on a LAN of overloaded machines. They have no connections, and read
 * their sockets only once a second, so that no machine sees another's query before it sends its own.
 */
function packetsPerSecond(machineCount: number, seconds: number): number[] {
  const random = seededRandom()
  const machines = Array.from({ length: machineCount }, (_, i) => ({
    ip: `ip-${i}`,
    pacing: new MdnsPacing(0, random),
  }))

  let unread: Packet[] = []
  return Array.from({ length: seconds }, (_, second) => {
    const now = second * 1_000
    const sent: Packet[] = []
    for (const { ip, pacing } of machines) {
      if (pacing.shouldQuery(now)) sent.push({ ip, isQuery: true })
      for (const packet of unread) {
        if (!packet.isQuery) pacing.recordResponse(packet.ip, now)
        else if (pacing.shouldAnswer(packet.ip, 0, now)) sent.push({ ip, isQuery: false })
      }
    }
    unread = sent
    return sent.length
  })
}

const sum = (counts: readonly number[]): number => counts.reduce((total, count) => total + count, 0)

it.each([25, 100, 400])(
  'the mDNS packets that each of %i overloaded machines receives grow linearly',
  (count) => {
    const packets = packetsPerSecond(count, 60)
    expect(sum(packets.slice(0, 10))).toBeLessThan(15 * count)
    // After the first seconds, the rate hardly depends on the number of machines.
    expect(sum(packets.slice(10)) / 50).toBeLessThan(30)
  },
)

it('a crowded LAN never falls silent, so that machines behind a late link are heard', () => {
  expect(Math.min(...packetsPerSecond(100, 60))).toBeGreaterThan(0)
})

it('three machines send and answer every query', () => {
  expect(packetsPerSecond(3, 10).slice(1)).toEqual(Array(9).fill(3 + 3 * 3))
})

it('a machine that knows many machines elsewhere answers if nobody answered the previous query', () => {
  const pacing = new MdnsPacing(0, () => 0.5)
  expect(pacing.shouldAnswer('newcomer', 1_000, 0)).toBe(true)
  pacing.recordResponse('neighbour', 10)
  expect(pacing.shouldAnswer('newcomer', 1_000, 1_000)).toBe(false)
  pacing.recordResponse('newcomer', 1_010)
  expect(pacing.shouldAnswer('newcomer', 1_000, 2_000)).toBe(true)
})

it('a machine queries again once the other machines have left its LAN', () => {
  const pacing = new MdnsPacing(0, () => 0.5)
  for (let i = 0; i < 100; i++) pacing.recordResponse(`ip-${i}`, 0)
  expect([1_000, 30_000].map((now) => pacing.shouldQuery(now))).toEqual([false, true])
})
