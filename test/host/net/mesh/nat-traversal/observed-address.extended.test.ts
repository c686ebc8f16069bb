import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { multiaddr } from '@multiformats/multiaddr'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import type { NodeId } from '../../../../../src/core/base/ids.ts'
import type { Event } from '../../../../../src/core/events.ts'
import {
  type ObservedAddressWatch,
  watchObservedAddress,
} from '../../../../../src/host/net/mesh/nat-traversal/observed-address.ts'
import { makePeers, type TestPeer } from '../../p2p/peers.ts'

const peers = makePeers()
const watches: ObservedAddressWatch[] = []
afterEach(async () => {
  for (const watch of watches.splice(0)) watch.stop()
  await peers.end()
})

const SOON = { timeout: 120_000, interval: 20 }

/** @param sees the endpoints at which this peer's WireGuard sees the other nodes */
async function watch(peer: TestPeer, sees: ReadonlyMap<NodeId, string>) {
  const events: Event[] = []
  const facts = () => ({ up: true, peers: [], problems: [] })
  const mesh = { endpoints: async () => sees, isDisabled: () => false, observedState: facts }
  const log = vi.fn()
  const watched = watchObservedAddress(mesh, 51_871, (event) => events.push(event), log)
  watches.push(watched)
  watched.setLocalAddresses([multiaddr('/ip4/192.168.1.10/tcp/7946')])
  await watched.join(peer.network)
  const endpoints = (): readonly string[] => {
    const event = events.at(-1)
    return event?.kind === 'addresses' ? event.endpoints : []
  }
  return { watched, endpoints, log }
}

it('a machine behind NAT announces its public endpoint unless the NAT is symmetric, and peers learn the machine’s NAT type', async () => {
  const first = await peers.start()
  const second = await peers.start({ peers: [first.address] })
  const home = await peers.start({ listen: [], peers: [first.address, second.address] })
  const away = await peers.start({ listen: [], peers: [first.address, second.address] })
  const a = await watch(
    first,
    new Map([
      [home.id, '203.0.113.7:51871'],
      [away.id, '203.0.113.8:40001'],
    ]),
  )
  await watch(
    second,
    new Map([
      [home.id, '203.0.113.7:51871'],
      [away.id, '203.0.113.8:40002'],
    ]),
  )
  const atHome = await watch(home, new Map())
  const atAway = await watch(away, new Map())
  await vi.waitFor(
    () => expect(atHome.endpoints()).toEqual(['192.168.1.10:51871', '203.0.113.7:51871']),
    SOON,
  )
  await vi.waitFor(() => expect(atAway.watched.natOf(null)).toBe('symmetric'), SOON)
  expect(atAway.endpoints()).toEqual(['192.168.1.10:51871'])
  await vi.waitFor(() => expect(a.watched.natOf(away.id)).toBe('symmetric'), SOON)
  await vi.waitFor(() => expect(a.watched.natOf(home.id)).toBe('steady'), SOON)
})

it('a machine does not announce a loopback address as its WireGuard endpoint, even if a peer reports seeing that address', async () => {
  const first = await peers.start()
  const home = await peers.start({ listen: [], peers: [first.address] })
  const sees = new Map([[home.id, '127.0.0.1:51871']])
  await watch(first, sees)
  const atHome = await watch(home, new Map())
  sees.set(home.id, '203.0.113.7:51871')
  await vi.waitFor(() => expect(atHome.endpoints()).toContain('203.0.113.7:51871'), SOON)
  expect(atHome.endpoints()).toEqual(['192.168.1.10:51871', '203.0.113.7:51871'])
})

it('a machine announces its public IP and port as seen by a rendezvous if no member has observed them', async () => {
  const home = await peers.start({ listen: [] })
  const { watched, endpoints } = await watch(home, new Map())
  watched.setPublicIp('203.0.113.7')
  expect(endpoints()).toEqual(['192.168.1.10:51871', '203.0.113.7:51871'])
  watched.recordObservations(new Map([['a rendezvous', '203.0.113.7:40001']]))
  expect(endpoints()).toEqual(['192.168.1.10:51871', '203.0.113.7:40001'])
})

it('a machine whose IP address changed does not announce its former address, even if peers still report that address', async () => {
  const peer = await peers.start()
  const { watched, endpoints } = await watch(peer, new Map())
  const former = new Map([
    ['a', '192.168.1.10:51871'],
    ['b', '192.168.1.10:51871'],
  ])
  watched.recordObservations(former)
  watched.setLocalAddresses([multiaddr('/ip4/10.20.0.10/tcp/7946')])
  watched.recordObservations(former)
  expect(endpoints()).toEqual(['10.20.0.10:51871'])
})

it('a machine announces its public endpoint at a later attempt if it cannot list its interfaces at first', async () => {
  const first = await peers.start()
  const home = await peers.start({ listen: [], peers: [first.address] })
  const sees = new Map<NodeId, string>()
  // A stopped watch still answers, but announces nothing itself.
  const observer = await watch(first, sees)
  observer.watched.stop()
  const atHome = await watch(home, new Map())

  const { networkInterfaces } = os
  let failures = 0
  const spy = vi.spyOn(os, 'networkInterfaces').mockImplementation(() => {
    // libp2p lists the interfaces too, and must not use up the failure.
    const error = new Error('uv_interface_addresses returned EMFILE')
    if (failures > 0 || !error.stack?.includes('observed-address.ts')) return networkInterfaces()
    failures += 1
    throw error
  })
  syncBuiltinESMExports()
  onTestFinished(() => {
    spy.mockRestore()
    syncBuiltinESMExports()
  })
  sees.set(home.id, '203.0.113.7:51871')

  await vi.waitFor(() => expect(atHome.endpoints()).toContain('203.0.113.7:51871'), SOON)
  expect(failures).toBe(1)
  expect(atHome.log.mock.calls).toEqual([
    ['warn', 'mesh.not-announced', { message: expect.stringContaining('EMFILE') }],
  ])
})
