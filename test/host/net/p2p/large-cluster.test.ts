import { describe, expect, it } from 'vitest'
import { TARGET_CONNECTIONS } from '../../../../src/host/net/p2p/connections/connection-limit.ts'
import { choosePeers } from '../../../../src/host/net/p2p/dialling/redial.ts'
import { nextPauseMs, shouldAnswer } from '../../../../src/host/net/p2p/discovery/mdns.ts'
import { relayBackoffMs } from '../../../../src/host/net/p2p/relay/relay-dialling.ts'

describe('in a large cluster,', () => {
  it('a machine with enough connections dials only explicitly requested peers and peers behind a relay', () => {
    const absent = Array.from({ length: 5 }, (_, id) => ({
      id,
      configuredAs: null,
      requestedUntil: id === 4 ? 2 : 0,
      failure: null,
    }))
    const chosen = (room: number, relayedRoom = 8): number[] =>
      choosePeers(absent, {
        freeSlots: room,
        freeUpgradeSlots: relayedRoom,
        isRelayed: ({ id }) => id === 3,
        now: 1,
      }).map(({ id }) => id)
    expect([-1, 0].map((room) => chosen(room))).toEqual([
      [4, 3],
      [4, 3],
    ])
    expect(chosen(1)).toHaveLength(3)
    expect(chosen(9).toSorted()).toEqual([0, 1, 2, 3, 4])
    expect(chosen(0, -1)).toEqual([4])
  })

  it('a machine dials a peer that it has never tried before it retries peers that did not answer', () => {
    const failure = { kind: 'unreachable', text: 'no answer' } as const
    const wanted = [failure, failure, null].map((each, id) => ({
      id,
      configuredAs: null,
      requestedUntil: 2,
      failure: each,
    }))
    const chosen = choosePeers(wanted, { freeSlots: 0, freeUpgradeSlots: 0, isRelayed: () => false, now: 1 })
    expect(chosen.map(({ id }) => id)).toEqual([2, 0, 1])
  })

  it('only about six machines answer each mDNS query', () => {
    const seed = Array.from({ length: 1_000 }, (_, i) => i / 1_000)
    const answering = (on: number, members = on): number => {
      const peers = Math.min(on, TARGET_CONNECTIONS)
      return (seed.filter((each) => shouldAnswer(peers, members, each)).length * on) / seed.length
    }
    expect([2, 16, 20, 100, 1_000].map((on) => answering(on))).toEqual([2, 6, 6, 6, 6])
    expect([2, 16, 20].map((on) => answering(on, 1_000))).toEqual([2, 6, 6])
    expect([0, 1, 15, 16].map((peers) => nextPauseMs(4_000, peers, false))).toEqual([
      5_000, 8_000, 8_000, 300_000,
    ])
  })

  it('a machine with peers repeats its mDNS query every second until a cluster exists', () => {
    expect([0, 1, 16].map((peers) => nextPauseMs(4_000, peers, true))).toEqual([5_000, 1_000, 1_000])
  })

  it('the delay between attempts to reach a peer through a relay grows with the number of offline machines, up to five minutes', () => {
    const HOUR_MS = 3_600_000
    expect([3, 50, 250].map((absent) => relayBackoffMs(HOUR_MS, absent))).toEqual([30_000, 250_000, 300_000])
    expect(relayBackoffMs(0, 250)).toBe(1_000)
  })
})
