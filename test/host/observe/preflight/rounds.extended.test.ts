/** Tests the periodic part of the preflight checks. */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import type { Stream } from '@libp2p/interface'
import { expect, it, onTestFinished, vi } from 'vitest'
import { CLUSTER } from '../../../../sim/engine/defaults.ts'
import { runPreflightChecks } from '../../../../src/host/observe/preflight/checks.ts'
import type { PreflightConfig } from '../../../../src/host/observe/preflight/environment.ts'
import {
  NEIGHBOUR_PROTOCOL,
  NEIGHBOUR_STREAMS_MAX,
} from '../../../../src/host/observe/preflight/neighbour-protocol.ts'
import { type PreflightOptions, startPreflight } from '../../../../src/host/observe/preflight/preflight.ts'
import { eventually } from '../../../eventually.ts'
import { formingStatus } from '../../api/fixtures.ts'
import { useFakeClock } from '../../base/faults.ts'
import { bytes, makePeers } from '../../net/p2p/peers.ts'

const PROSPECT: PreflightConfig = {
  cluster: { ...CLUSTER, vpnMode: 'wireguard', distribution: 'none' },
  etcd: [],
  k3s: { dataDirectory: null },
  stateDirectory: '/',
  interfaceName: 'muster0',
  meshPort: 51_871,
  mayServe: true,
  root: '/nowhere',
}

async function twoPeers() {
  const peers = makePeers()
  onTestFinished(peers.end)
  const other = await peers.start()
  const own = await peers.start({ peers: [other.address] })
  await eventually(() => expect(other.network.connected()).toEqual([own.id]))
  await eventually(() => expect(own.network.connected()).toEqual([other.id]))
  return { own, other }
}

function start(options: Partial<PreflightOptions> = {}) {
  const preflight = startPreflight({
    config: PROSPECT,
    initialResult: { problems: [], routes: '' },
    status: formingStatus,
    plannedSettings: () => null,
    memberAddresses: () => [],
    traffic: async () => [],
    onProblems: () => undefined,
    log: () => undefined,
    routes: () => '',
    ...options,
  })
  onTestFinished(preflight.stop)
  return preflight
}

it('a failed preflight check is repeated, and stops delaying the bootstrap once its cause is gone', async () => {
  const { own } = await twoPeers()
  const occupant = createSocket('udp4')
  await once(occupant.bind(0, '127.0.0.1'), 'listening')
  const prospect = { ...PROSPECT, meshPort: occupant.address().port }
  const first = await runPreflightChecks(prospect)

  useFakeClock()
  const reported: (readonly string[])[] = []
  const preflight = start({
    config: prospect,
    initialResult: first,
    onProblems: (codes) => reported.push(codes),
  })
  await preflight.join({ streams: own.network.streams, connected: () => [] })
  await eventually(() => expect(reported.at(-1)).toContain('mesh.port-taken'))

  occupant.close()
  await vi.advanceTimersByTimeAsync(10_000)
  await eventually(() => expect(reported.at(-1)).not.toContain('mesh.port-taken'))
})

it('a peer that never sends its preflight report is given up after five seconds, and asked again', async () => {
  const { own, other } = await twoPeers()
  const streams: Stream[] = []
  await other.network.streams.handle(NEIGHBOUR_PROTOCOL, NEIGHBOUR_STREAMS_MAX, (_, stream) =>
    streams.push(stream),
  )
  useFakeClock()
  await start().join(own.network)
  await eventually(() => expect(streams).toHaveLength(1))

  await vi.advanceTimersByTimeAsync(5_000)
  await eventually(() => expect(streams[0]?.status).toBe('reset'))
  await vi.advanceTimersByTimeAsync(10_000)
  await eventually(() => expect(streams).toHaveLength(2))
})

it('the stream of a peer that sends an invalid preflight report is reset', async () => {
  const { own, other } = await twoPeers()
  const preflight = start()
  await preflight.join({ streams: own.network.streams, connected: () => [] })

  const stream = await other.network.streams.open(
    own.id,
    NEIGHBOUR_PROTOCOL,
    NEIGHBOUR_STREAMS_MAX,
    new AbortController().signal,
  )
  stream.send(bytes('{"name":'))
  await stream.close()
  await eventually(() => expect(stream.status).toBe('reset'))
  expect(preflight.problems()).toEqual([])
})
