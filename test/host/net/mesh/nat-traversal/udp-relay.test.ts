import { describe, expect, it } from 'vitest'
import {
  type RelayClientAddress,
  UdpRelay,
} from '../../../../../src/host/net/mesh/nat-traversal/udp-relay.ts'
import {
  encodeRelayPing,
  encodeRelayPong,
  pingKind,
  readRelayTicket,
} from '../../../../../src/host/net/mesh/nat-traversal/udp-relay-pings.ts'
import { CpuCost } from '../../../../../src/host/net/p2p/relay/cpu-cost.ts'
import { RelayBudget } from '../../../../../src/host/net/p2p/relay/relay-budget.ts'

const A: RelayClientAddress = { address: '203.0.113.7', port: 40_001, socket: '203.0.113.1 7946' }
const B: RelayClientAddress = { address: '203.0.113.8', port: 40_002, socket: '203.0.113.1 7946' }
const BYTES = 1_452

const make = (isBlocked: (peer: string) => boolean = () => false, perOwner = 64) =>
  new UdpRelay({ budget: new RelayBudget(), clientsPerOwnerMax: perOwner, isBlocked, count: () => undefined })

/** Registers both clients, and returns the access ticket of client `a`. */
function join(relay: UdpRelay, now = 0): string {
  const [ofA, ofB] = [relay.issueTicket('a', 'b', now) ?? '', relay.issueTicket('b', 'a', now) ?? '']
  relay.recordClientAddress(ofA, A, now)
  relay.recordClientAddress(ofB, B, now)
  return ofA
}

it('the UDP relay forwards datagrams between a registered pair of clients, and drops datagrams from any other address', () => {
  const relay = make()
  join(relay)
  expect(relay.routeDatagram(A, BYTES, 0)).toEqual(B)
  expect(relay.routeDatagram(B, BYTES, 0)).toEqual(A)
  expect(relay.routeDatagram({ ...A, port: 40_003 }, BYTES, 0)).toBeNull()
})

it('the UDP relay forwards no datagram between two clients until both have authenticated with their access tickets', () => {
  const relay = make()
  relay.recordClientAddress(relay.issueTicket('a', 'b', 0) ?? '', A, 0)
  expect(relay.routeDatagram(A, BYTES, 0)).toBeNull()
  expect(relay.issueTicket('b', 'a', 0)).not.toBeNull()
  expect(relay.routeDatagram(A, BYTES, 0)).toBeNull()
})

it('the UDP relay forwards to a client’s new address only after the client sends its access ticket from there', () => {
  const relay = make()
  const ticket = join(relay)
  const moved = { ...A, address: '203.0.113.9' }
  relay.recordClientAddress('00'.repeat(16), moved, 1)
  expect(relay.routeDatagram(B, BYTES, 1)).toEqual(A)
  relay.recordClientAddress(ticket, moved, 1)
  expect(relay.routeDatagram(B, BYTES, 1)).toEqual(moved)
  expect(relay.routeDatagram(A, BYTES, 1)).toBeNull()
})

it('the UDP relay forgets a client that has not sent its access ticket for a minute', () => {
  const relay = make()
  join(relay)
  expect(relay.routeDatagram(A, BYTES, 61_000)).toBeNull()
})

it('the UDP relay issues no access tickets to blocked peers, and stops forwarding once a peer is blocked', () => {
  const blocked = new Set(['c'])
  const relay = make((peer) => blocked.has(peer))
  expect([relay.issueTicket('c', 'a', 0), relay.issueTicket('a', 'c', 0)]).toEqual([null, null])
  join(relay)
  blocked.add('b')
  expect([relay.routeDatagram(A, BYTES, 0), relay.routeDatagram(B, BYTES, 0)]).toEqual([null, null])
})

it('the UDP relay limits the number of access tickets that it issues per member and in total', () => {
  const relay = make(() => false, 2)
  const tickets = ['b', 'c', 'd'].map((other) => relay.issueTicket('a', other, 0))
  expect(tickets.map((ticket) => ticket !== null)).toEqual([true, true, false])
  expect(relay.issueTicket('a', 'b', 0)).not.toBeNull()
  for (let i = 0; i < 1_000; i++) relay.issueTicket(`p${i}`, 'a', 0)
  expect(relay.issueTicket('b', 'a', 0)).toBeNull()
  expect(relay.issueTicket('b', 'a', 61_000)).not.toBeNull()
})

it('the UDP relay drops and counts datagrams over its rate limit, but still forwards light traffic', () => {
  const allowance = new RelayBudget()
  const counted: string[] = []
  const count = (counter: string) => counted.push(counter)
  const relay = new UdpRelay({ budget: allowance, clientsPerOwnerMax: 64, isBlocked: () => false, count })
  join(relay)
  // Spend more of the budget than can refill during the test.
  allowance.share('c,d').chargeData(1024 * 1024, 60_000)
  const passed = Array.from({ length: 1_000 }, () => relay.routeDatagram(A, BYTES, 0)).filter(
    (to) => to !== null,
  )
  expect(passed.length).toBeLessThan(200)
  expect(counted).toEqual(Array(1_000 - passed.length).fill('network.lane.refused'))
  expect(relay.routeDatagram(B, 148, 0)).toEqual(A)
})

describe('the UDP relay’s estimate of CPU time per datagram', () => {
  /** Returns each datagram's estimated CPU cost at this rate, if the kernel updates the CPU time every 4 ms. */
  const estimateCosts = (perSecond: number, eachMs: number, otherMsPerSecond = 0): number[] => {
    let now = 0
    const spentMs = () => {
      const stepped = Math.floor(now / 4) * 4
      return Math.floor((stepped / 1_000) * (perSecond * eachMs + otherMsPerSecond))
    }
    const estimator = new CpuCost(spentMs)
    return Array.from({ length: 5 * perSecond }, (_, i) => {
      now = (i * 1_000) / perSecond
      return estimator.recordDatagram(now)
    })
  }

  it('is accurate despite the coarse CPU accounting of the kernel', () => {
    const costs = estimateCosts(10_000, 0.03)
    expect(Math.max(...costs)).toBeLessThan(0.032)
    expect(costs.at(-1)).toBeCloseTo(0.03, 3)
  })

  it('stays at or below 0.2 ms even if the daemon spends most of its CPU time on other work', () => {
    expect(Math.max(...estimateCosts(500, 0.03, 900))).toBe(0.02)
    expect(Math.max(...estimateCosts(2_000, 0.03, 900))).toBeLessThanOrEqual(0.2)
  })
})

it('the UDP relay answers a ping with a datagram of the same length that repeats the client’s access ticket', () => {
  const ticket = new Uint8Array(16).fill(9)
  // Pad the ping to a full datagram, as the previous release does for its first pings.
  const ping = Buffer.concat([encodeRelayPing(ticket), Buffer.alloc(BYTES)])
  const pong = encodeRelayPong(ping)
  expect([pingKind(ping), pingKind(pong)]).toEqual(['ping', 'pong'])
  expect(pong.length).toBe(ping.length)
  expect([readRelayTicket(ping), readRelayTicket(pong)]).toEqual(['09'.repeat(16), '09'.repeat(16)])
  for (const nonsense of [[], [0, 1], [0, 9, ...ticket], [4, 1, ...ticket]])
    expect(pingKind(Uint8Array.from(nonsense))).toBeNull()
})
