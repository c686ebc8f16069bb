import { describe, expect, it } from 'vitest'
import {
  type RelayClientAddress,
  UdpRelay,
} from '../../../../../src/host/net/mesh/nat-traversal/udp-relay.ts'
import {
  pingKind,
  pingWith,
  pongTo,
  ticketIn,
} from '../../../../../src/host/net/mesh/nat-traversal/udp-relay-pings.ts'
import { CpuCost } from '../../../../../src/host/net/p2p/relay/cpu-cost.ts'
import { RelayBudget } from '../../../../../src/host/net/p2p/relay/relay-budget.ts'

const A: RelayClientAddress = { address: '203.0.113.7', port: 40_001, socket: '203.0.113.1 7946' }
const B: RelayClientAddress = { address: '203.0.113.8', port: 40_002, socket: '203.0.113.1 7946' }
const BYTES = 1_452

const make = (isBlocked: (peer: string) => boolean = () => false, perOwner = 64) =>
  new UdpRelay({ allowance: new RelayBudget(), perOwner, isBlocked, count: () => undefined })

/** @returns a's ticket */
function join(relay: UdpRelay, now = 0): string {
  const [ofA, ofB] = [relay.issue('a', 'b', now) ?? '', relay.issue('b', 'a', now) ?? '']
  relay.locate(ofA, A, now)
  relay.locate(ofB, B, now)
  return ofA
}

it('relays between the two clients, and for nobody else', () => {
  const relay = make()
  join(relay)
  expect(relay.onward(A, BYTES, 0)).toEqual(B)
  expect(relay.onward(B, BYTES, 0)).toEqual(A)
  expect(relay.onward({ ...A, port: 40_003 }, BYTES, 0)).toBeNull()
})

it('relays nothing before the other client has shown its ticket', () => {
  const relay = make()
  relay.locate(relay.issue('a', 'b', 0) ?? '', A, 0)
  expect(relay.onward(A, BYTES, 0)).toBeNull()
  expect(relay.issue('b', 'a', 0)).not.toBeNull()
  expect(relay.onward(A, BYTES, 0)).toBeNull()
})

it('follows a client to another address by its ticket alone', () => {
  const relay = make()
  const ticket = join(relay)
  const moved = { ...A, address: '203.0.113.9' }
  relay.locate('00'.repeat(16), moved, 1)
  expect(relay.onward(B, BYTES, 1)).toEqual(A)
  relay.locate(ticket, moved, 1)
  expect(relay.onward(B, BYTES, 1)).toEqual(moved)
  expect(relay.onward(A, BYTES, 1)).toBeNull()
})

it('forgets a client that no longer shows its ticket', () => {
  const relay = make()
  join(relay)
  expect(relay.onward(A, BYTES, 61_000)).toBeNull()
})

it('gives blocked peers no ticket, and stops relaying for a peer that gets blocked', () => {
  const out = new Set(['c'])
  const relay = make((peer) => out.has(peer))
  expect([relay.issue('c', 'a', 0), relay.issue('a', 'c', 0)]).toEqual([null, null])
  join(relay)
  out.add('b')
  expect([relay.onward(A, BYTES, 0), relay.onward(B, BYTES, 0)]).toEqual([null, null])
})

it('limits the tickets for each member, and for all', () => {
  const relay = make(() => false, 2)
  const tickets = ['b', 'c', 'd'].map((other) => relay.issue('a', other, 0))
  expect(tickets.map((ticket) => ticket !== null)).toEqual([true, true, false])
  expect(relay.issue('a', 'b', 0)).not.toBeNull()
  for (let i = 0; i < 1_000; i++) relay.issue(`p${i}`, 'a', 0)
  expect(relay.issue('b', 'a', 0)).toBeNull()
  expect(relay.issue('b', 'a', 61_000)).not.toBeNull()
})

it('drops and counts datagrams beyond the budget, but not the few of others', () => {
  const allowance = new RelayBudget()
  const counted: string[] = []
  const count = (counter: string) => counted.push(counter)
  const relay = new UdpRelay({ allowance, perOwner: 64, isBlocked: () => false, count })
  join(relay)
  // More than any pause of this test pays for.
  allowance.share('c,d').passed(1024 * 1024, 60_000)
  const passed = Array.from({ length: 1_000 }, () => relay.onward(A, BYTES, 0)).filter((to) => to !== null)
  expect(passed.length).toBeLessThan(200)
  expect(counted).toEqual(Array(1_000 - passed.length).fill('network.lane.refused'))
  expect(relay.onward(B, 148, 0)).toEqual(A)
})

describe('the CPU cost of a datagram', () => {
  /**
   * Of so many datagrams a second, on a thread whose time the kernel updates every 4 ms. @returns each one's
   * cost
   */
  const pay = (perSecond: number, eachMs: number, otherMsPerSecond = 0): number[] => {
    let now = 0
    const spentMs = () => {
      const stepped = Math.floor(now / 4) * 4
      return Math.floor((stepped / 1_000) * (perSecond * eachMs + otherMsPerSecond))
    }
    const price = new CpuCost(spentMs)
    return Array.from({ length: 5 * perSecond }, (_, i) => {
      now = (i * 1_000) / perSecond
      return price.next(now)
    })
  }

  it('is right, though the kernel counts in steps', () => {
    const prices = pay(10_000, 0.03)
    expect(Math.max(...prices)).toBeLessThan(0.032)
    expect(prices.at(-1)).toBeCloseTo(0.03, 3)
  })

  it('does not include a busy daemon’s other work', () => {
    expect(Math.max(...pay(500, 0.03, 900))).toBe(0.02)
    expect(Math.max(...pay(2_000, 0.03, 900))).toBeLessThanOrEqual(0.2)
  })
})

it('is pinged with a ticket, and an answer is as long as what asked for it', () => {
  const ticket = new Uint8Array(16).fill(9)
  // As long as a full datagram, like the previous release's first pings.
  const ping = Buffer.concat([pingWith(ticket), Buffer.alloc(BYTES)])
  const pong = pongTo(ping)
  expect([pingKind(ping), pingKind(pong)]).toEqual(['ping', 'pong'])
  expect(pong.length).toBe(ping.length)
  expect([ticketIn(ping), ticketIn(pong)]).toEqual(['09'.repeat(16), '09'.repeat(16)])
  for (const nonsense of [[], [0, 1], [0, 9, ...ticket], [4, 1, ...ticket]])
    expect(pingKind(Uint8Array.from(nonsense))).toBeNull()
})
