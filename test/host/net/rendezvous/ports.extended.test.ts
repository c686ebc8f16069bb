import { randomBytes } from 'node:crypto'
import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import type { Stream } from '@libp2p/interface'
import { streamPair } from '@libp2p/utils'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import { makeToken } from '../../../../src/core/base/token.ts'
import { type PathKind, RENDEZVOUS } from '../../../../src/core/plan/specs.ts'
import type { Mesh } from '../../../../src/host/net/mesh/mesh.ts'
import { RELAY_CODEC, textSchema } from '../../../../src/host/net/p2p/relay/relay-requests.ts'
import { TypedStream } from '../../../../src/host/net/p2p/streams/typed-stream.ts'
import { watchObservedPort } from '../../../../src/host/net/rendezvous/observed-port.ts'
import { PortObserver } from '../../../../src/tools/rendezvous-server/port-observer.ts'
import { eventually } from '../../../eventually.ts'
import { INITIATION, initiationTo, RECEIVER } from '../mesh/initiation.ts'
import { makeRendezvousServers } from './rendezvous-lab.ts'

const lab = makeRendezvousServers()
afterEach(lab.end)

const HOME = '203.0.113.7'
const signal = AbortSignal.timeout(300_000)

/** A fake mesh that, like WireGuard, sends a handshake initiation to each temporary peer (beacon). */
async function wireguard(peers: readonly string[]) {
  const socket: Socket = createSocket('udp4').bind(0, '127.0.0.1')
  await once(socket, 'listening')
  onTestFinished(() => void socket.close())
  const heard: Buffer[] = []
  socket.on('message', (datagram) => heard.push(datagram))
  const beacons = new Map<string, string>()
  const mesh: Pick<Mesh, 'setBeacon' | 'observedState'> = {
    setBeacon: async (key, endpoint) => {
      if (endpoint === null) return void beacons.delete(key)
      beacons.set(key, endpoint)
      const [host, port] = endpoint.split(':')
      socket.send(initiationTo(Buffer.from(key, 'base64')), Number(port), host)
    },
    observedState: () => ({
      up: true,
      peers: peers.map((id) => ({ id: nodeId(id), path: 'relayed' as const })),
      problems: [],
    }),
  }
  return { mesh, beacons, heard, port: socket.address().port }
}

it('a machine learns its public UDP port from the rendezvous that relays its traffic, and the lookup leaves no temporary WireGuard peer behind', async () => {
  const server = await lab.open()
  const rendezvous = [String(server.addresses()[0])]
  const token = makeToken(randomBytes(32), 3, 'shop-12', null)
  const other = await lab.machine(token, rendezvous, { listen: [] })
  const own = await wireguard([other.id])
  const seen = new Map<string, string>()
  const outside = {
    setPublicIp: () => undefined,
    recordObservations: (all: ReadonlyMap<string, string>) => {
      for (const [by, endpoint] of all) seen.set(by, endpoint)
    },
  }
  await lab.machine(token, rendezvous, { listen: [] }, { mesh: own.mesh, observedAddress: outside })
  const name = rendezvous[0]?.split('/').at(-1) ?? ''
  await eventually(() => expect(seen).toEqual(new Map([[name, `127.0.0.1:${own.port}`]])))
  expect(own.beacons.size).toBe(0)
  expect(own.heard).toEqual([])
})

it('a machine looks up its own public UDP port once per connection to a rendezvous, and only while its mesh traffic is relayed', async () => {
  const [other, controller] = [nodeId('other'), new AbortController()]
  const now = { path: 'direct' as PathKind, connections: ['first'], looks: 0 }
  const ports = vi.fn(async () => new Map([['a rendezvous', `${HOME}:40001`]]))
  const watching = watchObservedPort(
    {
      mesh: {
        setBeacon: async () => undefined,
        observedState: () => {
          now.looks += 1
          return { up: true, peers: [{ id: other, path: now.path }], problems: [] }
        },
      },
      network: { addresses: () => [], routeTo: () => ({ via: RENDEZVOUS, rttMs: null }) },
      relayGroups: {
        ports,
        get connections() {
          return now.connections
        },
      },
      observedAddress: { recordObservations: () => undefined },
    },
    controller.signal,
  )
  await eventually(() => expect(now.looks).toBeGreaterThan(1))
  expect(ports).not.toHaveBeenCalled()
  now.path = 'relayed'
  await eventually(() => expect(ports).toHaveBeenCalledTimes(1))
  now.connections = ['second']
  await eventually(() => expect(ports).toHaveBeenCalledTimes(2))
  controller.abort()
  await watching
})

async function ask(observer: PortObserver, key: Uint8Array, source = HOME) {
  const [near, far] = await streamPair()
  const served = observer.serve(far, source).catch((error: Error) => far.abort(error))
  const frames = new TypedStream(near, RELAY_CODEC)
  await frames.send(Buffer.from(key).toString('base64'))
  return { near: near as Stream, frames, served, word: await frames.receive(textSchema, signal) }
}

it('a rendezvous reports the source port of a client’s WireGuard handshake as the client’s public UDP port, and ignores handshakes for other keys', async () => {
  const observer = new PortObserver()
  const [one, other] = [await ask(observer, RECEIVER), await ask(observer, randomBytes(32))]
  expect([one.word, other.word]).toEqual(['yes', 'yes'])
  observer.handleDatagram(initiationTo(randomBytes(32)), { address: HOME, port: 1 }, performance.now())
  observer.handleDatagram(INITIATION.subarray(1), { address: HOME, port: 2 }, performance.now())
  observer.handleDatagram(INITIATION, { address: HOME, port: 40_001 }, performance.now())
  expect(await one.frames.receive(textSchema, signal)).toBe(`${HOME}:40001`)
  other.near.abort(new Error('it waits no longer'))
  await other.served
})

it('a rendezvous reports a client’s public UDP port even if the UDP packet comes from another IP than the client’s TCP connection', async () => {
  const observer = new PortObserver()
  const { frames } = await ask(observer, RECEIVER)
  observer.handleDatagram(INITIATION, { address: '198.51.100.9', port: 40_001 }, performance.now())
  expect(await frames.receive(textSchema, signal)).toBe('198.51.100.9:40001')
})

it('a rendezvous rejects invalid requests for a client’s public UDP port, and limits such requests for each client address', async () => {
  const observer = new PortObserver()
  expect((await ask(observer, randomBytes(31))).word).toBe('no')
  const replies: string[] = []
  const open: Stream[] = []
  while (replies.at(-1) !== 'no') {
    const { near, word } = await ask(observer, randomBytes(32))
    replies.push(word)
    open.push(near)
  }
  expect(replies.length).toBeGreaterThan(1)
  const { frames, word: output } = await ask(observer, RECEIVER, '198.51.100.9')
  expect(output).toBe('yes')
  // A flood from one address must not use up the budget of another.
  for (let i = 0; i < 1_000; i++)
    observer.handleDatagram(initiationTo(randomBytes(32)), { address: HOME, port: 1 }, performance.now())
  observer.handleDatagram(INITIATION, { address: '198.51.100.9', port: 40_001 }, performance.now())
  expect(await frames.receive(textSchema, signal)).toBe('198.51.100.9:40001')
  for (const stream of open) stream.abort(new Error('over'))
})
