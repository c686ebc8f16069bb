import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  ACK_DELAY_MS,
  ACK_TIMEOUT_MS,
  IDLE_CONNECTION_TIMEOUT_MS,
  IDLE_KEEPALIVE_INTERVAL_MS,
  Liveness,
  REPLY_ACK_DELAY_MS,
  REPLY_ACK_TIMEOUT_MS,
  stallGraceMs,
} from '../../../../../src/host/net/p2p/connections/liveness.ts'

describe('the check for dead peer connections', () => {
  it('never declares a live peer dead, for any traffic pattern', async () => {
    const traffic = fc.array(fc.record({ by: fc.constantFrom('a', 'b'), after: fc.nat(40_000) }), {
      maxLength: 30,
    })
    await fc.assert(
      fc.property(traffic, fc.nat(1_000), (messages, delayMs) => {
        const sides = { a: new Liveness(), b: new Liveness() }
        sides.a.begin('b', 0)
        sides.b.begin('a', 0)
        const inFlight: { to: 'a' | 'b'; by: 'a' | 'b'; isEmpty: boolean; at: number }[] = []
        const send = (by: 'a' | 'b', isEmpty: boolean, now: number): void => {
          const to = by === 'a' ? 'b' : 'a'
          sides[by].recordSent(to, isEmpty, now)
          inFlight.push({ to, by, isEmpty, at: now + delayMs })
        }
        let next = 0
        let at = messages[0]?.after ?? 0
        for (let now = 0; now < 600_000; now += 500) {
          while (inFlight[0] !== undefined && inFlight[0].at <= now) {
            const { to, by, isEmpty } = inFlight.shift() as (typeof inFlight)[0]
            sides[to].recordReceived(by, isEmpty, now)
          }
          for (; next < messages.length && at <= now; next += 1, at += messages[next]?.after ?? 0) {
            send(messages[next]?.by ?? 'a', false, now)
          }
          for (const by of ['a', 'b'] as const)
            if (sides[by].peersOwedAck(now).length > 0) send(by, true, now)
          expect([...sides.a.deadPeers(now), ...sides.b.deadPeers(now)]).toEqual([])
        }
      }),
      { numRuns: 50 },
    )
  })

  it('sends one keepalive per minute on an idle connection', () => {
    const liveness = new Liveness()
    liveness.begin('b', 0)
    let keepalives = 0
    for (let now = 0; now <= 10 * IDLE_KEEPALIVE_INTERVAL_MS; now += 1_000) {
      if (now % IDLE_KEEPALIVE_INTERVAL_MS === 0) liveness.recordReceived('b', true, now)
      if (liveness.peersOwedAck(now).length === 0) continue
      keepalives += 1
      liveness.recordSent('b', true, now)
    }
    expect(keepalives).toBe(10)
  })

  it('sends no keepalives while messages get replies', () => {
    const liveness = new Liveness()
    liveness.begin('b', 0)
    for (let now = 0; now < 20_000; now += 1_000) {
      liveness.recordReceived('b', false, now)
      liveness.recordSent('b', false, now + 10)
      expect(liveness.peersOwedAck(now + 990)).toEqual([])
    }
    liveness.recordReceived('b', false, 20_000)
    expect(liveness.peersOwedAck(20_000 + ACK_DELAY_MS)).toEqual(['b'])
  })

  /** Returns both sides' state after a heartbeat that the leader answered immediately. */
  const afterHeartbeat = (): { agent: Liveness; leader: Liveness } => {
    const [agent, leader] = [new Liveness(), new Liveness()]
    agent.begin('leader', 0)
    leader.begin('agent', 0)
    agent.recordSent('leader', false, 0)
    leader.recordReceived('agent', false, 0)
    leader.recordSent('agent', false, 0)
    agent.recordReceived('leader', false, 0)
    return { agent, leader }
  }

  it('makes the leader declare an agent dead if the agent sends nothing for 12 s after a heartbeat exchange', () => {
    const { agent, leader } = afterHeartbeat()
    expect([agent.peersOwedAck(REPLY_ACK_DELAY_MS - 1), leader.deadPeers(REPLY_ACK_TIMEOUT_MS - 1)]).toEqual([
      [],
      [],
    ])
    expect([agent.peersOwedAck(REPLY_ACK_DELAY_MS), leader.deadPeers(REPLY_ACK_TIMEOUT_MS)]).toEqual([
      ['leader'],
      ['agent'],
    ])
  })

  it('declares a peer dead after 5 s without a reply, even if the peer answered the previous request', () => {
    const { agent, leader } = afterHeartbeat()
    agent.recordSent('leader', false, 4_000)
    leader.recordReceived('agent', false, 4_000)
    expect(leader.peersOwedAck(4_000 + ACK_DELAY_MS)).toEqual(['agent'])
    expect(agent.deadPeers(4_000 + ACK_TIMEOUT_MS)).toEqual(['leader'])
  })

  it('declares a peer dead if a message gets no reply for 5 s, or if an idle connection carries no traffic for 150 s', () => {
    const liveness = new Liveness()
    liveness.begin('b', 0)
    expect(liveness.deadPeers(IDLE_CONNECTION_TIMEOUT_MS - 1)).toEqual([])
    expect(liveness.deadPeers(IDLE_CONNECTION_TIMEOUT_MS)).toEqual(['b'])
    liveness.begin('b', 0)
    liveness.recordSent('b', false, 1_000)
    liveness.recordSent('b', false, 4_000)
    expect(liveness.deadPeers(1_000 + ACK_TIMEOUT_MS - 1)).toEqual([])
    expect(liveness.deadPeers(1_000 + ACK_TIMEOUT_MS)).toEqual(['b'])
  })

  it('does not count time during which the local process was suspended towards a peer’s timeout', () => {
    const liveness = new Liveness()
    liveness.begin('b', 0)
    liveness.recordSent('b', false, 1_000)
    liveness.extendDeadlines(stallGraceMs(3_600_000))
    expect(liveness.deadPeers(3_602_000)).toEqual([])
    expect(liveness.deadPeers(3_602_000 + ACK_TIMEOUT_MS)).toEqual(['b'])
  })

  it('extends its timeout by a limited amount while the local machine is overloaded', () => {
    /** Counts the polls until an unresponsive peer is declared dead, if each poll is late by `lateMs`. */
    const pollsUntilDead = (lateMs: number): number => {
      const liveness = new Liveness()
      liveness.begin('b', 0)
      liveness.recordSent('b', false, 0)
      for (let polls = 1; ; polls++) {
        liveness.extendDeadlines(stallGraceMs(lateMs))
        if (liveness.deadPeers(polls * (1_000 + lateMs)).length > 0) return polls
      }
    }
    expect([0, 10, 100, 500, 60_000].map(pollsUntilDead)).toEqual([5, 5, 9, 20, 20])
  })
})
