import { beforeEach, expect, it } from 'vitest'
import type { Lan } from '../../../../../src/host/net/mesh/preferred-path/lans.ts'
import { type Move, PreferredPath } from '../../../../../src/host/net/mesh/preferred-path/preferred-path.ts'

const LANS: Lan[] = [
  { name: 'eth0', cidrs: ['10.0.1.1/24'], isListening: true },
  { name: 'wlan0', cidrs: ['10.0.2.1/24'], isListening: true },
]
const CABLE = '10.0.1.2:1'
const RADIO = '10.0.2.2:1'

let path: PreferredPath
let now: number

beforeEach(() => {
  path = new PreferredPath()
  now = 0
})

/** Polls and probes once a second, and returns the attempted moves. */
function run(
  seconds: number,
  used: string,
  { answers = true, candidates = [CABLE, RADIO], lans = LANS } = {},
): Move[] {
  const moves: Move[] = []
  for (let i = 0; i < seconds; i++) {
    now += 1_000
    path.observe(used, candidates, lans, now)
    if (path.betterEndpoints.length === 0) continue
    const move = path.recordProbe(answers ? CABLE : null, now)
    if (move !== null) moves.push(move)
  }
  return moves
}

function secondsUntilReturn(): number {
  let seconds = 0
  while (seconds < 1_000 && run(1, RADIO).length === 0) seconds += 1
  run(10, CABLE)
  return seconds
}

it('a mesh path returns to a repaired cable after 20 s, and then needs no more polls', () => {
  run(1, CABLE)
  expect(run(3_600, RADIO, { answers: false })).toEqual([])
  expect(path.degradedEndpoint).toBe(RADIO)
  expect(secondsUntilReturn()).toBe(20)
  expect(path).toMatchObject({ degradedEndpoint: null, isUnsettled: false })
})

it('a preferred network that has never worked causes no warning, and soon no extra polls', () => {
  run(10, RADIO, { answers: false })
  expect(path).toMatchObject({ degradedEndpoint: null, isUnsettled: true })
  run(60, RADIO, { answers: false })
  expect(path).toMatchObject({ degradedEndpoint: null, isUnsettled: false, betterEndpoints: [CABLE] })
})

it('a mesh path moves to a preferred network that begins to answer after an hour', () => {
  run(3_600, RADIO, { answers: false })
  expect(secondsUntilReturn()).toBe(20)
})

it.each([
  ['misses a probe', { answers: false }],
  ['loses its address', { candidates: [RADIO] }],
])('a mesh path avoids a cable that %s every 15 s', (_, failure) => {
  run(1, CABLE)
  for (let i = 0; i < 10; i++) expect([...run(1, RADIO, failure), ...run(14, RADIO)]).toEqual([])
})

it('each return to a cable doubles the next wait, until ten minutes pass without one', () => {
  expect(Array.from({ length: 6 }, secondsUntilReturn)).toEqual([20, 40, 80, 160, 320, 320])
  run(600, CABLE)
  expect(secondsUntilReturn()).toBe(20)
})

it('a move that traffic undoes is repeated with longer drain times, and then postponed', () => {
  expect(run(60, RADIO).map(({ drainMs }) => drainMs)).toEqual([0, 250, 500, 1_000])
})

it.each([
  ['the peer’s', { candidates: [RADIO] }],
  ['this machine’s', { lans: LANS.slice(1) }],
])('Wi-Fi is reported as a lesser path, without probes, while %s cable is pulled', (_, pulled) => {
  run(1, CABLE)
  run(5, CABLE, pulled)
  run(10, RADIO, pulled)
  expect(path).toMatchObject({ degradedEndpoint: RADIO, isUnsettled: false })
})

it('Wi-Fi in the cable’s subnet is reported as a lesser path while this machine’s cable is pulled', () => {
  const lans = LANS.map((lan) => ({ ...lan, cidrs: ['10.0.1.0/24'] }))
  run(1, CABLE, { lans })
  run(10, CABLE, { lans: lans.slice(1) })
  expect(path.degradedEndpoint).toBe(CABLE)
  run(1, CABLE, { lans })
  expect(path.degradedEndpoint).toBeNull()
})

it('a peer’s new DHCP address is not a lesser path', () => {
  run(1, CABLE)
  run(10, '10.0.1.9:1', { candidates: ['10.0.1.9:1', RADIO] })
  expect(path.degradedEndpoint).toBeNull()
})

it('a mesh path returns from a VPN only to a LAN endpoint that has worked before', () => {
  expect(run(30, '100.64.0.2:1')).toEqual([])
  run(1, CABLE)
  expect(run(21, '100.64.0.2:1')).toEqual([{ endpoint: CABLE, drainMs: 0 }])
})
