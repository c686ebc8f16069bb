import { describe, expect, it } from 'vitest'
import { choosePeers } from '../../../../src/host/net/p2p/dialling/redial.ts'
import { nextPauseMs } from '../../../../src/host/net/p2p/discovery/mdns.ts'
import { relayBackoffMs } from '../../../../src/host/net/p2p/relay/relay-dialling.ts'

describe('in a large cluster,', () => {
  it('a machine with enough connections dials only explicitly requested peers and peers behind a relay', () => {
    const absent = Array.from({ length: 5 }, (_, id) => ({
      id,
      configuredAs: null,
      requestedUntil: id === 4 ? 2 : 0,
      failure: null,
      nextDialAt: 0,
    }))
    const chosen = (room: number, relayedRoom = 8): number[] =>
      choosePeers(absent, {
        freeSlots: room,
        freeUnknownSlots: 0,
        freeUpgradeSlots: relayedRoom,
        isRelayed: ({ id }) => id === 3,
        isUnknown: () => false,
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

  it('a machine dials peers in the order of the requests, and then retries the unreachable peer that has waited longest', () => {
    const failure = { kind: 'unreachable', text: 'no answer' } as const
    const wanted = [failure, failure, null, null].map((each, id) => ({
      id,
      configuredAs: null,
      requestedUntil: 9 - id,
      failure: each,
      nextDialAt: -id,
    }))
    const chosen = choosePeers(wanted, {
      freeSlots: 0,
      freeUnknownSlots: 0,
      freeUpgradeSlots: 0,
      isRelayed: () => false,
      isUnknown: () => false,
      now: 1,
    })
    expect(chosen.map(({ id }) => id)).toEqual([3, 2, 1, 0])
  })

  it('a machine with many peers and a cluster sends mDNS queries rarely', () => {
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
