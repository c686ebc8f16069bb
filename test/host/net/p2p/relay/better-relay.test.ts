import { expect, it } from 'vitest'
import { RelayComparison, type RelayRoute } from '../../../../../src/host/net/p2p/relay/better-relay.ts'

const POLL_MS = 30_000
const HOUR_MS = 60 * 60_000

/** Returns the relays that one peer uses over a series of polls with varying round-trip times. */
function relaysOver(
  polls: number,
  routesAt: (poll: number) => readonly RelayRoute[],
  isOverTcp: (relay: string) => boolean = () => false,
): string[] {
  const comparison = new RelayComparison()
  const relays = ['first']
  for (let poll = 0; poll < polls; poll++) {
    const relay = relays.at(-1) ?? ''
    const routes = routesAt(poll)
    const ms = routes.find((route) => route.relay === relay)?.rttMs ?? null
    const next = comparison.chooseReplacement({ relay, ms }, routes, isOverTcp(relay), poll * POLL_MS)
    if (next !== null) relays.push(next)
  }
  return relays
}

const first = { relay: 'first', rttMs: 180 }
const near = { relay: 'near', rttMs: 20 }

it('a relayed connection switches to another relay once that relay has consistently had the lowest latency', () => {
  const middle = { relay: 'middle', rttMs: 60 }
  expect(relaysOver(2, () => [first, near])).toEqual(['first'])
  expect(relaysOver(100, () => [first, middle, near])).toEqual(['first', 'near'])
  expect(relaysOver(100, (poll) => (poll % 2 === 0 ? [first, near] : [first]))).toEqual(['first'])
})

it('relay selection does not flap when round-trip times jitter or differ only slightly', () => {
  const jitteredMs = (): number => 30 + Math.random() * 10
  expect(
    relaysOver(1_000, () => [
      { relay: 'first', rttMs: jitteredMs() },
      { relay: 'near', rttMs: jitteredMs() },
    ]),
  ).toEqual(['first'])
  expect(
    relaysOver(100, () => [
      { relay: 'first', rttMs: 9 },
      { relay: 'near', rttMs: 1 },
    ]),
  ).toEqual(['first'])
})

it('a relayed connection switches to a relay with higher latency if its current relay cannot forward UDP', () => {
  const far = { relay: 'far', rttMs: 300 }
  expect(
    relaysOver(
      100,
      () => [first, far],
      (relay) => relay === 'first',
    ),
  ).toEqual(['first', 'far'])
})

it('a machine tries only three relays per hour for a connection if none of the relays can forward UDP', () => {
  const all = ['first', 'b', 'c', 'd', 'e'].map((relay) => ({ relay, rttMs: 50 }))
  const polls = HOUR_MS / POLL_MS
  expect(
    relaysOver(
      polls,
      () => all,
      () => true,
    ),
  ).toHaveLength(3)
})
