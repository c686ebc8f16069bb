import { connect, createServer, type Socket } from 'node:net'
import type { Connection } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { afterEach, describe, expect, it, vi } from 'vitest'
import {
  type FarPeer,
  type FarPeers,
  watchFarPeers,
} from '../../../../../src/host/net/p2p/latency/far-peers.ts'
import { parseRoundTrips } from '../../../../../src/host/net/p2p/latency/kernel-round-trips.ts'
import { eventually } from '../../../../eventually.ts'

const cleanups: (() => void)[] = []
afterEach(() => {
  vi.useRealTimers()
  for (const end of cleanups.splice(0)) end()
})

/** Opens a loopback connection, for which the kernel measures a low round-trip time. */
async function loopbackConnection(): Promise<Connection> {
  const server = createServer()
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const address = server.address()
  if (address === null || typeof address === 'string') throw new Error('it does not listen')
  const socket = await new Promise<Socket>((resolve) => {
    const made = connect(address.port, '127.0.0.1', () => resolve(made))
  })
  cleanups.push(
    () => socket.destroy(),
    () => server.close(),
  )
  return { direct: true, remoteAddr: multiaddr(`/ip4/127.0.0.1/tcp/${address.port}`) } as Connection
}

const RELAYED = {
  direct: false,
  remoteAddr: multiaddr('/ip4/192.0.2.1/tcp/7946/p2p-circuit'),
} as Connection

/** Records what is reported to the core about a peer that answers pings after `pingMs`. */
function measured(connection: Connection, pingMs: () => number, meshMs: number | null = null) {
  const told: (readonly FarPeer[])[] = []
  const distances: FarPeers = watchFarPeers({
    connections: { connectionTo: () => connection, peers: () => ['peer'] },
    roundTrips: { cachedRttMs: pingMs, pingNow: async () => pingMs() },
    meshRttMs: () => meshMs,
    onChange: (far) => told.push(far),
  })
  cleanups.push(distances.stop)
  distances.opened('peer')
  return { told, distances }
}
const UNMEASURED = [{ id: 'peer', ms: null }]

describe('peer latency measurement', () => {
  it('lists a newly connected peer as not yet measured until a ping shows a low round-trip time', async () => {
    const { told } = measured(await loopbackConnection(), () => 3)
    expect(told).toEqual([UNMEASURED])
    await eventually(() => expect(told).toEqual([UNMEASURED, []]))
  })

  it('classifies a peer on a fast link as low-latency even if the peer’s daemon takes 300 ms to answer pings', async () => {
    const { told } = measured(await loopbackConnection(), () => 300)
    await eventually(() => expect(told).toEqual([UNMEASURED, []]))
  })

  it('classifies a relayed peer as high-latency only after every ping has been slow for about ten minutes', async () => {
    vi.useFakeTimers()
    let pingMs = 180
    const { told, distances } = measured(RELAYED, () => pingMs)
    await vi.advanceTimersByTimeAsync(5 * 60_000)
    expect(told).toEqual([UNMEASURED, []])
    pingMs = 20
    await vi.advanceTimersByTimeAsync(60_000)
    pingMs = 180
    await vi.advanceTimersByTimeAsync(9 * 60_000)
    expect(told.at(-1)).toEqual([])
    await vi.advanceTimersByTimeAsync(2 * 60_000)
    expect(told.at(-1)).toEqual([{ id: 'peer', ms: 180 }])
    distances.closed('peer')
    expect(told.at(-1)).toEqual([])
  })
})

it('a peer whose libp2p connection is relayed counts as low-latency if its round-trip time over WireGuard is 15 ms', async () => {
  vi.useFakeTimers()
  const { told } = measured(RELAYED, () => 180, 15)
  await vi.advanceTimersByTimeAsync(20 * 60_000)
  expect(told).toEqual([UNMEASURED, []])
})

it('a peer whose libp2p connection is relayed counts as high-latency if its round-trip time over WireGuard is 160 ms', async () => {
  vi.useFakeTimers()
  const { told } = measured(RELAYED, () => 180, 160)
  await vi.advanceTimersByTimeAsync(60_000)
  expect(told.at(-1)).toEqual([{ id: 'peer', ms: 160 }])
})

it('the minimum round-trip time for each remote address is parsed from the output of ss', () => {
  const text = [
    'ESTAB 0      0         10.0.0.1:7946      10.0.0.2:41000',
    '\t cubic wscale:7,7 rto:204 rtt:81.2/0.5 minrtt:80.1',
    'ESTAB 0      0         10.0.0.1:7946      10.0.0.2:41000',
    '\t cubic rtt:300/0.5 minrtt:99',
    'ESTAB 0      0      [::ffff:10.0.0.1]:7946 [::ffff:10.0.0.3]:7946',
    '\t cubic minrtt:0.031',
    'ESTAB 0      0         [fd00::1]:7946     [fd00::2]:7946',
    '\t cubic minrtt:12',
  ]
  expect([...parseRoundTrips(text.join('\n'))]).toEqual([
    ['10.0.0.2:41000', 80.1],
    ['10.0.0.3:7946', 0.031],
    ['fd00::2:7946', 12],
  ])
})
