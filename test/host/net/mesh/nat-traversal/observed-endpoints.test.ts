import { describe, expect, it } from 'vitest'
import type { NodeId } from '../../../../../src/core/base/ids.ts'
import {
  derivePublicEndpoints,
  type ObservedEndpoint,
  ObservedEndpoints,
} from '../../../../../src/host/net/mesh/nat-traversal/observed-endpoints.ts'

const PORT = 51_871
const own = new Set(['192.168.1.10:51871'])
const seenAt = (...endpoints: (string | null)[]): ObservedEndpoint[] =>
  endpoints.map((endpoint) => ({ endpoint, dialled: null }))
const announced = (observations: readonly ObservedEndpoint[]) =>
  derivePublicEndpoints(observations, own, PORT)

describe('in NAT traversal, a machine', () => {
  it('announces no public endpoint if all its peers are on the same LAN', () => {
    expect(announced(seenAt('192.168.1.10:51871', '192.168.1.10:51871'))).toEqual({
      endpoints: [],
      nat: null,
    })
  })

  it('announces its public endpoint if the NAT uses the same public port for every peer', () => {
    const seen = ['203.0.113.7:51871', '203.0.113.7:51871', '192.168.1.10:51871', null]
    expect(announced(seenAt(...seen))).toEqual({ endpoints: ['203.0.113.7:51871'], nat: 'steady' })
  })

  it('announces its public endpoint, but leaves its NAT type unknown, if only one member has observed the endpoint', () => {
    expect(announced(seenAt('203.0.113.7:40001', null))).toEqual({
      endpoints: ['203.0.113.7:40001'],
      nat: null,
    })
  })

  it('announces no public endpoint from behind a symmetric NAT', () => {
    expect(announced(seenAt('203.0.113.7:40001', '203.0.113.7:40002'))).toEqual({
      endpoints: [],
      nat: 'symmetric',
    })
  })

  it('announces the public port that the majority of members observe', () => {
    const [honest, lie] = ['203.0.113.7:51871', '203.0.113.7:40002']
    expect(announced(seenAt(honest, lie, honest))).toEqual({ endpoints: [honest], nat: 'steady' })
  })

  it('announces a public IP as a WireGuard endpoint if a peer has connected to the machine at that IP over TCP', () => {
    const observations = [
      { endpoint: null, dialled: '203.0.113.7' },
      { endpoint: null, dialled: '192.168.1.10' },
    ]
    expect(announced(observations)).toEqual({ endpoints: ['203.0.113.7:51871'], nat: null })
  })
})

it('a machine announces an IPv6 address as a WireGuard endpoint if a peer has connected to the machine at that address', () => {
  const seen = [{ endpoint: null, dialled: 'fd00::2' }]
  expect(derivePublicEndpoints(seen, new Set(), PORT).endpoints).toEqual([`[fd00::2]:${PORT}`])
  expect(derivePublicEndpoints(seen, new Set([`[fd00::2]:${PORT}`]), PORT).endpoints).toEqual([])
})

describe('a machine that learns its public IP and port from its peers', () => {
  const peers = ['c1', 'a2', 'c2', 'a3', 'a4', 'a5'] as NodeId[]
  /** Polls four peers per round, and returns the result after each round. */
  const rounds = (observations: ObservedEndpoints, sees: (peer: NodeId) => string | null, from: number) =>
    Array.from({ length: 12 }, (_, round) => {
      for (let i = 0; i < 4; i++) {
        const peer = peers[(round * 4 + i) % peers.length] as NodeId
        observations.add(peer, { endpoint: sees(peer), dialled: null }, from + round)
      }
      return announced(observations.all(from + round))
    })

  it('announces no public endpoint if it is behind a symmetric NAT', () => {
    const ports = new Map<string, string>([
      ['c1', '203.0.113.7:40001'],
      ['c2', '203.0.113.7:40002'],
    ])
    const all = rounds(new ObservedEndpoints(), (peer) => ports.get(peer) ?? '192.168.1.10:51871', 0)
    expect(new Set(all.map((each) => JSON.stringify(each)))).toEqual(
      new Set([JSON.stringify({ endpoints: [], nat: 'symmetric' })]),
    )
  })

  it('keeps announcing the endpoint that most peers report if one peer reports a different port', () => {
    const observations = new ObservedEndpoints()
    const honest = '203.0.113.7:51871'
    rounds(observations, () => honest, 0)
    observations.add('c1' as NodeId, { endpoint: '203.0.113.7:40002', dialled: null }, 100)
    expect(announced(observations.all(100))).toEqual({ endpoints: [honest], nat: 'steady' })
  })

  it('prefers a newly reported endpoint to an endpoint that another peer reported a minute earlier', () => {
    const observations = new ObservedEndpoints()
    const report = (peer: string, endpoint: string, at: number): void =>
      observations.add(peer as NodeId, { endpoint, dialled: null }, at)
    for (const peer of ['c1', 'c2']) report(peer, '203.0.113.7:40001', 0)
    report('c1', '203.0.113.7:40002', 60_000)
    expect(announced(observations.all(60_000)).endpoints).toEqual(['203.0.113.7:40002'])
  })

  it('keeps announcing the last reported endpoint while no peer answers, and switches once the peers report a new port', () => {
    const observations = new ObservedEndpoints()
    const steady = (endpoint: string) => ({ endpoints: [endpoint], nat: 'steady' })
    expect(rounds(observations, () => '203.0.113.7:40001', 0).at(-1)).toEqual(steady('203.0.113.7:40001'))
    expect(rounds(observations, () => null, 100).at(-1)).toEqual(steady('203.0.113.7:40001'))
    for (const outcome of rounds(observations, () => '203.0.113.7:40002', 200))
      expect(outcome).toEqual(steady('203.0.113.7:40002'))
  })
})

it('a machine behind NAT announces the router’s public IP with the local WireGuard port until a peer reports the actual public endpoint', () => {
  expect(derivePublicEndpoints([], own, PORT, '198.51.100.7').endpoints).toEqual([`198.51.100.7:${PORT}`])
  const seen = [{ endpoint: '198.51.100.7:61001', dialled: null }]
  expect(derivePublicEndpoints(seen, own, PORT, '198.51.100.7').endpoints).toEqual(['198.51.100.7:61001'])
})
