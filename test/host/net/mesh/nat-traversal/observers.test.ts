import { expect, it } from 'vitest'
import { nodeId } from '../../../../../src/core/base/ids.ts'
import { Observers } from '../../../../../src/host/net/mesh/nat-traversal/observers.ts'

const PEERS = Array.from({ length: 9 }, (_, i) => nodeId(`peer-${i}`))
const ROUNDS = 500

/**
 * Returns how many peers are asked in each round.
 * @param sees whether a peer observes an endpoint for the machine
 */
function asked(
  observers: Observers,
  hasRouter: boolean,
  sees: (peer: string) => boolean = () => true,
  direct = PEERS.slice(0, 0),
) {
  return Array.from({ length: ROUNDS }, () => {
    const next = observers.selectPeers(PEERS, hasRouter, new Set(direct))
    for (const peer of next.filter(sees)) observers.recordReport(peer)
    return next.length
  })
}
const sum = (counts: readonly number[]): number => counts.reduce((a, b) => a + b, 0)

it('a machine that is not behind NAT asks each peer once for the machine’s public endpoint, and then asks one peer every five minutes', () => {
  const counts = asked(new Observers(), false)
  expect(counts.slice(0, 4)).toEqual([4, 4, 1, 0])
  expect(sum(counts.slice(4))).toBe(4)
})

it('a machine behind NAT repeatedly asks four peers at a time which public IP and port they see for the machine', () => {
  const counts = asked(new Observers(), true)
  expect(counts.slice(0, 20)).toEqual(Array(20).fill(4))
  expect(sum(counts.slice(20))).toBe(4 * 4)
})

it('a machine eventually asks every peer for the machine’s public endpoint if most peers cannot report that endpoint', () => {
  const observers = new Observers()
  const seen = new Set<string>()
  asked(observers, false, (peer) => {
    seen.add(peer)
    return peer === PEERS[8]
  })
  expect(seen.size).toBe(PEERS.length)
})

it('a machine that moves to another network asks all peers again which public IP and port they see for the machine', () => {
  const observers = new Observers()
  const before = asked(observers, false)
  observers.restart()
  expect(asked(observers, false)).toEqual(before)
})

it.each([
  ['only once if the peer reports an endpoint', true, 1],
  ['ten times if the peer never reports an endpoint', false, 10],
])('a machine asks a new peer for the machine’s public endpoint %s', (_, sees, times) => {
  const observers = new Observers()
  for (let round = 0; round < 30; round++) observers.selectPeers(PEERS, false, new Set())
  const counts = asked(observers, false, () => sees, PEERS.slice(4, 5))
  expect(counts.slice(0, times + 1)).toEqual([...Array(times).fill(1), 0])
})
