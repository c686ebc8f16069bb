import { expect, it } from 'vitest'
import { nodeId } from '../../../../../src/core/base/ids.ts'
import { Observers } from '../../../../../src/host/net/mesh/nat-traversal/observers.ts'

const PEERS = Array.from({ length: 9 }, (_, i) => nodeId(`peer-${i}`))
const ROUNDS = 500

/**
 * @param sees whether a peer sees the machine at all
 * @returns how many are asked in each round
 */
function asked(
  witnesses: Observers,
  hasRouter: boolean,
  sees: (peer: string) => boolean = () => true,
  direct = PEERS.slice(0, 0),
) {
  return Array.from({ length: ROUNDS }, () => {
    const next = witnesses.next(PEERS, hasRouter, new Set(direct))
    for (const peer of next.filter(sees)) witnesses.saw(peer)
    return next.length
  })
}
const sum = (counts: readonly number[]): number => counts.reduce((a, b) => a + b, 0)

it('on a LAN each is asked once, and later one in five minutes', () => {
  const counts = asked(new Observers(), false)
  expect(counts.slice(0, 4)).toEqual([4, 4, 1, 0])
  expect(sum(counts.slice(4))).toBe(4)
})

it('behind a router several go on being asked', () => {
  const counts = asked(new Observers(), true)
  expect(counts.slice(0, 20)).toEqual(Array(20).fill(4))
  expect(sum(counts.slice(20))).toBe(4 * 4)
})

it('a peer that does not see the machine is asked again, and the others are asked too', () => {
  const witnesses = new Observers()
  const seen = new Set<string>()
  asked(witnesses, false, (peer) => {
    seen.add(peer)
    return peer === PEERS[8]
  })
  expect(seen.size).toBe(PEERS.length)
})

it('a machine that has moved asks everybody again', () => {
  const witnesses = new Observers()
  const before = asked(witnesses, false)
  witnesses.restart()
  expect(asked(witnesses, false)).toEqual(before)
})

it.each([
  ['once if it sees the machine', true, 1],
  ['ten times if it does not', false, 10],
])('a peer whose path becomes direct after the first minute is asked at once: %s', (_, sees, times) => {
  const witnesses = new Observers()
  for (let round = 0; round < 30; round++) witnesses.next(PEERS, false, new Set())
  const counts = asked(witnesses, false, () => sees, PEERS.slice(4, 5))
  expect(counts.slice(0, times + 1)).toEqual([...Array(times).fill(1), 0])
})
