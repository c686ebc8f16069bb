import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  chooseEndpoint,
  type EndpointChoice,
  type EndpointSearch,
} from '../../../../src/host/net/mesh/endpoint-choice.ts'
import {
  ENDPOINT_SHORT_TRIAL_DURATION_MS,
  ENDPOINT_TRIAL_DURATION_MS,
  HANDSHAKE_TTL_MS,
} from '../../../../src/host/net/mesh/mesh-timing.ts'
import type { WireguardPeer } from '../../../../src/host/net/mesh/wg.ts'

const A = '192.0.2.1:51871'
const B = '192.0.2.2:51871'
const C = '192.0.2.3:51871'
const WALL_S = 1_800_000_000
const seen = (endpoint: string | null, handshakeS: number | null = null): WireguardPeer => ({
  endpoint,
  allowedIps: [],
  handshakeS,
  keepaliveS: 25,
  receivedBytes: 0,
  sentBytes: 0,
})

/** Tracks one path. Each call is a poll at `now` milliseconds after the start, with a correct wall clock. */
function watch(repeats = false) {
  let state: EndpointSearch | null = null
  return (
    now: number,
    candidates: readonly string[],
    peer: WireguardPeer | null,
    wallErrorMs = 0,
  ): EndpointChoice => {
    const step = chooseEndpoint(
      state,
      candidates,
      null,
      peer,
      now,
      WALL_S * 1_000 + now + wallErrorMs,
      repeats,
    )
    state = step.state
    return step
  }
}

describe('while the first WireGuard handshake with a peer is pending, muster', () => {
  it('cycles through the peer’s endpoints, and waits longer at each endpoint once all have been tried', () => {
    const poll = watch()
    const tries: [number, string][] = []
    let current: string | null = null
    for (let now = 0; now < 3 * ENDPOINT_TRIAL_DURATION_MS; now += 250) {
      const { endpoint, path } = poll(now, [A, B, C], current === null ? null : seen(current))
      expect(path).toBe('none')
      if (endpoint !== null) tries.push([now, endpoint])
      current = endpoint ?? current
    }
    expect(tries).toEqual([
      [0, A],
      [ENDPOINT_SHORT_TRIAL_DURATION_MS, B],
      [2 * ENDPOINT_SHORT_TRIAL_DURATION_MS, C],
      [2 * ENDPOINT_SHORT_TRIAL_DURATION_MS + ENDPOINT_TRIAL_DURATION_MS, A],
      [2 * ENDPOINT_SHORT_TRIAL_DURATION_MS + 2 * ENDPOINT_TRIAL_DURATION_MS, B],
    ])
  })

  it('restarts the handshake when switching to the peer’s next endpoint, unless packets from the peer have already arrived', () => {
    const poll = watch()
    expect(poll(0, [A, B], null).restartsHandshake).toBe(false)
    const received = { ...seen(A), receivedBytes: 148 }
    expect(poll(ENDPOINT_SHORT_TRIAL_DURATION_MS, [A, B], received)).toMatchObject({
      endpoint: null,
      restartsHandshake: false,
    })
    expect(poll(ENDPOINT_TRIAL_DURATION_MS, [A, B], received)).toMatchObject({
      endpoint: B,
      restartsHandshake: false,
    })
    const other = watch()
    other(0, [A, B], null)
    expect(other(ENDPOINT_SHORT_TRIAL_DURATION_MS, [A, B], seen(A))).toMatchObject({
      endpoint: B,
      restartsHandshake: true,
    })
  })

  it('restarts the handshake on only one of the two machines if both initiated it at the same time', () => {
    const received = { ...seen(A), receivedBytes: 148 }
    const [one, other] = [watch(true), watch(false)]
    for (const poll of [one, other]) {
      poll(0, [A], null)
      // Neither machine restarts the handshake yet, because the response may still be in flight.
      for (const now of [3_000, 2_750 + ENDPOINT_SHORT_TRIAL_DURATION_MS])
        expect(poll(now, [A], received).endpoint).toBeNull()
    }
    const late = 3_000 + ENDPOINT_SHORT_TRIAL_DURATION_MS
    expect(one(late, [A], received)).toMatchObject({ endpoint: A, restartsHandshake: true })
    expect(other(late, [A], received).endpoint).toBeNull()
    for (let now = late + 250; now < 60_000; now += 250)
      expect(one(now, [A], received).restartsHandshake).toBe(false)
  })

  it('switches from an unresponsive endpoint to an endpoint that the peer has newly announced', () => {
    const poll = watch()
    poll(0, [A], null)
    expect(poll(3 * ENDPOINT_SHORT_TRIAL_DURATION_MS, [A], seen(A)).endpoint).toBeNull()
    expect(poll(3 * ENDPOINT_SHORT_TRIAL_DURATION_MS + 250, [A, B], seen(A)).endpoint).toBe(B)
  })

  it('sets the peer’s endpoint only once if the peer has a single endpoint', () => {
    const poll = watch()
    expect(poll(0, [A], null).endpoint).toBe(A)
    for (let now = 250; now < 60_000; now += 250) expect(poll(now, [A], seen(A)).endpoint).toBeNull()
  })

  it('starts connecting as soon as the peer announces its first endpoint', () => {
    const poll = watch()
    expect(poll(0, [], null).endpoint).toBeNull()
    expect(poll(250, [], seen(null)).endpoint).toBeNull()
    expect(poll(500, [A], seen(null)).endpoint).toBe(A)
  })

  it('switches at once to a newly announced endpoint if the peer withdraws the endpoint that is being tried', () => {
    const poll = watch()
    poll(0, [A], null)
    expect(poll(250, [B, C], seen(A)).endpoint).toBe(B)
  })

  it('keeps trying an endpoint that the peer still announces, even if the peer’s other endpoints change', () => {
    const poll = watch()
    poll(0, [A, B], null)
    expect(poll(250, [C, A], seen(A)).endpoint).toBeNull()
  })
})

it('a mesh connection whose fallback TCP tunnel broke is not reported as direct until a packet arrives over the direct path', () => {
  const link = '127.0.0.1:40000'
  let state: EndpointSearch | null = null
  const poll = (
    now: number,
    usable: string | null,
    endpoint: string,
    receivedBytes: number,
  ): EndpointChoice => {
    const step = chooseEndpoint(
      state,
      [A],
      usable,
      { ...seen(endpoint, WALL_S), receivedBytes },
      now,
      WALL_S * 1_000 + now,
      false,
    )
    state = step.state
    return step
  }
  expect(poll(0, link, link, 100).path).toBe('relayed')
  expect(poll(1_000, null, link, 200)).toMatchObject({ path: 'none', endpoint: A })
  expect(poll(2_000, null, A, 200).path).toBe('none')
  expect(poll(3_000, null, A, 232).path).toBe('direct')
  expect(poll(4_000, null, A, 232).path).toBe('direct')
})

describe('a direct WireGuard connection to a peer', () => {
  it('keeps an endpoint that WireGuard learned from incoming packets, even if the peer never announced that endpoint', () => {
    const poll = watch()
    poll(0, [A], null)
    expect(poll(250, [A], seen(C, WALL_S))).toMatchObject({ path: 'direct', endpoint: null })
    expect(poll(30_000, [B], seen(C, WALL_S))).toMatchObject({ path: 'direct', endpoint: null })
  })

  it('switches endpoints if the peer announces a new endpoint in place of the current endpoint', () => {
    const poll = watch()
    poll(0, [A], null)
    poll(250, [A], seen(A, WALL_S))
    expect(poll(1_000, [B], seen(A, WALL_S))).toMatchObject({ path: 'direct', endpoint: B })
    expect(poll(1_250, [B], seen(B, WALL_S))).toMatchObject({ path: 'direct', endpoint: null })
  })

  it('keeps an endpoint that the peer no longer announces, as long as packets still arrive from it', () => {
    const poll = watch()
    poll(0, [A, B], null)
    poll(250, [A, B], seen(B, WALL_S))
    expect(poll(1_000, [A], seen(B, WALL_S)).endpoint).toBeNull()
    const received = { ...seen(B, WALL_S), receivedBytes: 32 }
    expect(poll(2_000, [A], received).endpoint).toBeNull()
    expect(poll(100_000, [A, C], received)).toMatchObject({ path: 'direct', endpoint: null })
  })

  it('stays on an idle endpoint that the peer has withdrawn until the peer announces a new endpoint', () => {
    const poll = watch()
    poll(0, [A, B], null)
    poll(250, [A, B], seen(B, WALL_S))
    // The peer may just be idle.
    for (const now of [1_000, 100_000]) expect(poll(now, [A], seen(B, WALL_S)).endpoint).toBeNull()
    expect(poll(101_000, [A, C], seen(B, WALL_S)).endpoint).toBe(C)
  })

  it('counts as lost once the last handshake is too old, and muster immediately tries the peer’s next endpoint', () => {
    const poll = watch()
    poll(0, [A, B], null)
    for (let now = 250; now < HANDSHAKE_TTL_MS; now += 10_000) {
      expect(poll(now, [A, B], seen(A, WALL_S)).path).toBe('direct')
    }
    expect(poll(HANDSHAKE_TTL_MS + 250, [A, B], seen(A, WALL_S))).toMatchObject({
      path: 'none',
      endpoint: B,
    })
    expect(poll(HANDSHAKE_TTL_MS + 500, [A, B], seen(B, WALL_S))).toMatchObject({
      path: 'none',
      endpoint: null,
    })
  })

  it('stays direct while handshakes continue, despite wall clock jumps', async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: -7_200_000, max: 7_200_000 })), (errors) => {
        const poll = watch()
        poll(0, [A], null)
        errors.forEach((error, index) => {
          const now = (index + 1) * 30_000
          // A handshake happened since the last poll, and the wall clock is off by `error`.
          const stamp = WALL_S + Math.round((now + error) / 1_000)
          expect(poll(now, [A], seen(A, stamp), error).path).toBe('direct')
        })
      }),
    )
  })

  it('counts as working at daemon startup only if its last handshake is recent', () => {
    expect(watch()(0, [A], seen(A, WALL_S - 100)).path).toBe('direct')
    expect(watch()(0, [A], seen(A, WALL_S - 300)).path).toBe('none')
  })
})

it('WireGuard endpoint selection never picks an endpoint that the peer has not announced', async () => {
  const endpoints = fc.subarray([A, B, C])
  const poll = fc.record({
    gapMs: fc.integer({ min: 1, max: 60_000 }),
    candidates: endpoints,
    roamsTo: fc.option(fc.constantFrom(A, B, C), { nil: null }),
    handshake: fc.boolean(),
  })
  await fc.assert(
    fc.property(fc.array(poll), (polls) => {
      const next = watch()
      let now = 0
      let current: string | null = null
      let stamp: number | null = null
      for (const { gapMs, candidates, roamsTo, handshake } of polls) {
        now += gapMs
        if (handshake) stamp = WALL_S + Math.floor(now / 1_000)
        if (roamsTo !== null) current = roamsTo
        const step = next(now, candidates, current === null && stamp === null ? null : seen(current, stamp))
        if (step.endpoint !== null) expect(candidates).toContain(step.endpoint)
        if (step.path === 'direct' && current !== null && candidates.includes(current))
          expect(step.endpoint).toBeNull()
        if (handshake) expect(step.path).toBe('direct')
        current = step.endpoint ?? current
      }
    }),
  )
})

it('WireGuard moves straight to the new TCP tunnel if it still uses the tunnel of an earlier daemon', () => {
  const counters = { keepaliveS: 25, receivedBytes: 500, sentBytes: 500 }
  const seen = { ...counters, endpoint: '127.0.0.1:40001', allowedIps: [], handshakeS: 1 }
  const choice = chooseEndpoint(null, ['192.0.2.1:51871'], '127.0.0.1:40002', seen, 0, 1_000, false)
  expect(choice).toMatchObject({ path: 'none', endpoint: '127.0.0.1:40002' })
})
