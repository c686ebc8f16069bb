/** The mesh address is on loopback, so nothing leaves this machine. */

import { expect, it, onTestFinished, vi } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import type { MeshSpec } from '../../../../src/core/plan/specs.ts'
import type { TunnelNetwork } from '../../../../src/host/net/mesh/nat-traversal/peer-tunnel.ts'
import type { DatagramRoute } from '../../../../src/host/net/mesh/path-mtu.ts'
import { PeerPath, type PeerPathOptions } from '../../../../src/host/net/mesh/peer-path.ts'
import { PeerPaths } from '../../../../src/host/net/mesh/peer-paths.ts'
import { EndpointProbes } from '../../../../src/host/net/mesh/preferred-path/endpoint-probes.ts'
import type { WireguardPeer } from '../../../../src/host/net/mesh/wg.ts'
import { RoundTrips } from '../../../../src/host/net/p2p/latency/round-trips.ts'
import { defined } from '../../../defined.ts'

const [A, B] = ['192.0.2.1:51871', '192.0.2.2:51871'] as const
const WALL_S = 1_800_000_000
const TUNNEL = '127.0.0.1:40001'
const DIRECT: DatagramRoute = {
  by: 'direct',
  endpoint: A,
  via: null,
  why: 'handshakes succeed',
  obstacle: null,
}
const RELAYED: DatagramRoute = { ...DIRECT, by: 'relay', endpoint: TUNNEL, via: nodeId('node-3') }

const make = (): PeerPath =>
  new PeerPath(
    { id: nodeId('node-2'), publicKey: 'key', address: '127.0.0.1', candidates: [A, B] },
    null,
    {
      interfaceName: 'none0',
      wireguardPort: 51_871,
      setEndpoint: async () => undefined,
      endpoint: async () => null,
      move: async () => undefined,
      requestPoll: () => undefined,
      routes: () => '',
      uplinks: () => '',
      log: () => undefined,
      count: () => undefined,
    },
    {
      network: null,
      tunnelNetwork: null,
      natOf: () => null,
      roundTrips: new RoundTrips(async () => undefined),
      probes: new EndpointProbes(() => undefined),
      kindOf: () => null,
      onUnconnected: () => undefined,
    },
  )

/** Passes WireGuard's state to the path, and returns the endpoint that the path wants to set. */
function poll(path: PeerPath, now: number, seen: Partial<WireguardPeer> | null, own: readonly string[] = []) {
  const none = { allowedIps: [], keepaliveS: 25, receivedBytes: 0, sentBytes: 0 }
  const shown = seen && { endpoint: null, handshakeS: null, ...none, ...seen }
  const step = path.computeStep(shown, new Set(own), false, now, WALL_S * 1_000 + now)
  path.recordStep(step, [], now)
  return step.endpoint
}

it('the connection history of a mesh peer records a reason each time the direct WireGuard connection is established or lost', () => {
  const path = make()
  expect(path.observedState).toMatchObject({ path: 'none' })
  expect(poll(path, 0, null)).toBe(A)
  expect(poll(path, 1_000, { endpoint: A })).toBe(B)
  expect(path.observedState).toMatchObject({ path: 'none' })
  // The path works, so WireGuard keeps its endpoint.
  expect(poll(path, 2_000, { endpoint: B, handshakeS: WALL_S + 1 })).toBe(null)
  expect(path.observedState).toMatchObject({ path: 'direct' })
  // The tunnel of an earlier daemon no longer exists.
  expect(poll(path, 3_000, { endpoint: TUNNEL, handshakeS: WALL_S + 2 })).toBe(A)
  expect(path.changes.map(({ by, why }) => [by, why])).toEqual([
    ['none', 'no handshake yet'],
    ['direct', 'handshakes succeed'],
    ['none', 'its tunnel is gone'],
  ])
})

it('WireGuard endpoint selection for a peer skips an endpoint whose address belongs to the local machine', () => {
  expect(poll(make(), 0, null, [A])).toBe(B)
})

it('WireGuard endpoint selection for a peer starts over after the mesh interface disappears', () => {
  const path = make()
  poll(path, 0, { endpoint: A, handshakeS: WALL_S })
  expect(path.kind).toBe('direct')
  path.forget()
  expect(path.observedState).toMatchObject({ path: 'none' })
  expect(poll(path, 1_000, null)).toBe(A)
})

it('the connection history of a mesh peer gets no new entry if the same route is recorded twice in a row', () => {
  const path = make()
  for (const route of [DIRECT, DIRECT, RELAYED, { ...RELAYED, obstacle: 'symmetric-nat' } as const])
    path.recordRoute(route)
  expect(path.changes.map(({ by, obstacle }) => [by, obstacle])).toEqual([
    ['direct', null],
    ['relay', null],
    ['relay', 'symmetric-nat'],
  ])
})

it('the connection history of a mesh peer stays within a size limit even if the connection flaps, and does not grow while the peer is offline', () => {
  const path = make()
  path.recordRoute(DIRECT)
  for (let i = 0; i < 500; i++)
    path.recordRoute({ ...DIRECT, by: 'none', endpoint: i % 2 === 0 ? A : B, why: 'off' })
  expect(path.changes.map(({ by }) => by)).toEqual(['direct', 'none'])
  for (let i = 0; i < 500; i++) path.recordRoute(i % 2 === 0 ? DIRECT : RELAYED)
  expect(path.changes.length).toBeLessThan(100)
  expect(path.changes.at(-1)?.by).toBe('relay')
})

/** Creates the paths to `count` peers on a fake clock. */
function startPaths(count: number, options: Partial<PeerPathOptions> = {}) {
  vi.useFakeTimers({ toFake: ['performance'] })
  onTestFinished(() => void vi.useRealTimers())
  const nothing = async (): Promise<void> => undefined
  const paths = new PeerPaths({
    interfaceName: 'none0',
    wireguardPort: 51_871,
    setEndpoint: nothing,
    endpoint: async () => null,
    move: nothing,
    requestPoll: nothing,
    routes: () => '',
    uplinks: () => '',
    log: nothing,
    count: nothing,
    ...options,
  })
  const dial = vi.fn()
  paths.network = { dial } as unknown as TunnelNetwork

  const peers = Array.from({ length: count }, (_, index) => ({
    id: nodeId(`node-${index}`),
    publicKey: `key-${index}`,
    address: '127.0.0.1',
    candidates: [],
  }))
  paths.setPeers(peers, { peers: [] } as unknown as MeshSpec)
  return { paths, dial }
}

it('if many TCP tunnels cannot be opened, 32 peers are dialled at once, and then one a second in order of waiting', () => {
  const { paths, dial } = startPaths(34)
  for (const path of paths.all) paths.onUnconnected(path)
  expect(dial).toHaveBeenCalledTimes(32)

  dial.mockClear()
  vi.advanceTimersByTime(1_000)
  paths.onUnconnected(defined(paths.all[0]))
  expect(dial).toHaveBeenCalledExactlyOnceWith('node-32', [])
})

it('a failed move to a better network is logged and attempted again', async () => {
  const move = vi.fn(async () => undefined).mockRejectedValueOnce(new Error('wg failed'))
  const log = vi.fn()
  const { paths } = startPaths(1, { move, log })
  const path = defined(paths.all[0])
  path.peer = { ...path.peer, candidates: [A, '198.51.100.1:51871'] }
  vi.spyOn(paths.probes, 'firstAnswering').mockResolvedValue(A)
  const lans = [
    { name: 'eth0', cidrs: ['192.0.2.9/24'], isListening: true },
    { name: 'wlan0', cidrs: ['198.51.100.9/24'], isListening: true },
  ]
  const counters = { keepaliveS: 25, receivedBytes: 0, sentBytes: 0 }
  const seen = { ...counters, endpoint: '198.51.100.1:51871', allowedIps: [], handshakeS: WALL_S }

  for (let second = 0; second <= 22; second += 2) {
    const now = performance.now()
    path.recordStep(path.computeStep(seen, new Set(), false, now, WALL_S * 1_000), lans, now)
    await new Promise(setImmediate)
    vi.advanceTimersByTime(2_000)
  }
  expect(log).toHaveBeenCalledWith('warn', 'mesh.path.move-failed', { id: 'node-0', message: 'wg failed' })
  expect(move).toHaveBeenLastCalledWith(path, { endpoint: A, drainMs: 250 })
})
