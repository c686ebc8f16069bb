import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import { UdpRelayClient } from '../../../../../src/host/net/mesh/nat-traversal/udp-relay-client.ts'
import { encodeRelayPong } from '../../../../../src/host/net/mesh/nat-traversal/udp-relay-pings.ts'
import { makePeers, type TestPeer } from '../../p2p/peers.ts'

const SOON = { timeout: 120_000, interval: 20 }
const peers = makePeers()
const clients: UdpRelayClient[] = []
afterEach(async () => {
  for (const client of clients.splice(0)) client.close()
  await peers.end()
})

/** Builds a datagram of the maximum size. */
const datagram = (last: number): Uint8Array => new Uint8Array(1_452).fill(4).fill(last, -1)

async function relayed(): Promise<[relay: TestPeer, a: TestPeer, b: TestPeer]> {
  const relay = await peers.start()
  const [a, b] = [
    await peers.start({ listen: [], peers: [relay.address] }),
    await peers.start({ listen: [], peers: [relay.address] }),
  ]
  await vi.waitFor(() => expect(relay.network.connected()).toHaveLength(2), SOON)
  a.network.dial(b.id, [])
  await vi.waitFor(
    () => expect([a, b].map(({ network }) => network.connected().length)).toEqual([2, 2]),
    SOON,
  )
  return [relay, a, b]
}

function clientOf(from: TestPeer, to: TestPeer): { client: UdpRelayClient; received: number[] } {
  const received: number[] = []
  const client = new UdpRelayClient({
    requestTicket: () => from.network.relayTicket(to.id),
    onAttempt: () => undefined,
    onChange: () => undefined,
    onDatagram: (each) => received.push(each.at(-1) ?? 0),
    count: () => undefined,
  })
  clients.push(client)
  return { client, received }
}

it('UDP relay clients exchange datagrams in both directions while the relay is running', {
  timeout: 300_000,
}, async () => {
  const [relay, a, b] = await relayed()
  const [atA, atB] = [clientOf(a, b), clientOf(b, a)]
  await vi.waitFor(() => expect([atA.client.isOpen, atB.client.isOpen]).toEqual([true, true]), SOON)
  atA.client.send(datagram(1))
  atB.client.send(datagram(2))
  await vi.waitFor(() => expect([atA.received, atB.received]).toEqual([[2], [1]]), SOON)
  await relay.network.stop()
  atA.client.send(datagram(3))
  await vi.waitFor(() => expect(atA.client.isOpen).toBe(false), SOON)
})

it('a connection through the UDP relay becomes usable only once both peers have registered with the relay', {
  timeout: 300_000,
}, async () => {
  const [, a, b] = await relayed()
  const early = clientOf(a, b)
  await expect(vi.waitFor(() => expect(early.client.isOpen).toBe(true), { timeout: 1_500 })).rejects.toThrow()
  const late = clientOf(b, a)
  await vi.waitFor(() => {
    early.client.wake()
    expect([early.client.isOpen, late.client.isOpen]).toEqual([true, true])
  }, SOON)
})

it('a machine gets no credentials for relaying UDP to a peer to which it is directly connected', async () => {
  const relay = await peers.start()
  const a = await peers.start({ listen: [], peers: [relay.address] })
  await vi.waitFor(() => expect(a.network.connected()).toHaveLength(1), SOON)
  expect(await a.network.relayTicket(relay.id)).toBeNull()
})

it('a UDP relay client retries after an unusable ticket, leaves a relay that drops its pings, and returns later', async () => {
  let isDropping = false
  const relay = createSocket('udp4').bind(0, '127.0.0.1')
  onTestFinished(() => void relay.close())
  relay.on('message', (ping, { port, address }) => {
    if (!isDropping) relay.send(encodeRelayPong(ping), port, address)
  })
  await once(relay, 'listening')

  const states: boolean[] = []
  const unusablePorts = [0]
  const client: UdpRelayClient = new UdpRelayClient({
    requestTicket: async () => ({
      host: '127.0.0.1',
      port: unusablePorts.pop() ?? relay.address().port,
      ticket: new Uint8Array(16),
    }),
    onAttempt: () => undefined,
    onChange: () => {
      states.push(client.isOpen)
      isDropping = client.isOpen
      client.send(datagram(1))
    },
    onDatagram: () => undefined,
    count: () => undefined,
  })
  clients.push(client)
  await vi.waitFor(() => expect(states.slice(0, 3)).toEqual([true, false, true]), SOON)
})
