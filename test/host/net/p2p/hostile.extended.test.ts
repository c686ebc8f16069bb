import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { describe, expect, it, vi } from 'vitest'
import { MESSAGE_PROTOCOL } from '../../../../src/host/net/p2p/streams/messages.ts'
import { bytes, makePeers, type TestPeer, type TestPeers, text } from './peers.ts'

/** A generous timeout. It is not a performance requirement. */
const SOON = { timeout: 120_000, interval: 20 }
const MEBIBYTE = 1024 * 1024

interface Fixture {
  readonly peers: TestPeers
  readonly victim: TestPeer
  readonly honestPeer: TestPeer
}

const test = it.extend<{ fixture: Fixture }>({
  // biome-ignore lint/correctness/noEmptyPattern: vitest requires a destructuring pattern here
  fixture: async ({}, use) => {
    const peers = makePeers()
    try {
      const victim = await peers.start()
      const honestPeer = await peers.start({ peers: [victim.address] })
      await vi.waitFor(() => expect(victim.network.connected()).toEqual([honestPeer.id]), SOON)
      await use({ peers, victim, honestPeer })
    } finally {
      await peers.end()
    }
  },
})

/** Checks that a well-behaved peer's message still arrives over the same connection. */
async function expectUnaffected({ victim, honestPeer }: Fixture): Promise<void> {
  const payload = `word ${victim.received.length}`
  honestPeer.network.send(victim.id, bytes(payload))
  await vi.waitFor(
    () => expect(victim.received.map((message) => text(message.bytes))).toContain(payload),
    SOON,
  )
  expect(victim.network.connected()).toContain(honestPeer.id)
  expect(victim.log.filter(({ level }) => level === 'error')).toEqual([])
}

async function openSocket(victim: TestPeer): Promise<Socket> {
  const [host, port] = victim.address.split(':')
  const socket = connect(Number(port), host)
  socket.on('error', () => undefined)
  await once(socket, 'connect')
  socket.resume()
  return socket
}

/** Resolves when the socket closes, including by a TCP reset. */
const closing = (socket: Socket): Promise<void> =>
  new Promise((resolve) => {
    socket.once('close', () => resolve())
  })

const logCount = (peer: TestPeer, event: string): number =>
  peer.log.filter((entry) => entry.event === event).length

describe.concurrent('a client without the network token', { timeout: 120_000 }, () => {
  test.for<[string, Uint8Array, string]>([
    ['sends nothing', new Uint8Array(0), 'network.handshake.unfinished'],
    ['speaks HTTP', bytes('GET / HTTP/1.1\r\nHost: x\r\nAccept: */*\r\n\r\n'), 'network.stranger'],
    ['sends random bytes', crypto.getRandomValues(new Uint8Array(50_000)), 'network.stranger'],
    ['sends only half of the handshake nonce', new Uint8Array(12), 'network.handshake.unfinished'],
  ])(
    'is disconnected, with one log entry for repeated attempts, if the client %s',
    async ([, data, event], { fixture }) => {
      const { victim } = fixture
      const sockets = [await openSocket(victim), await openSocket(victim)]
      const closed = sockets.map(closing)
      for (const socket of sockets) socket.write(data)
      await Promise.all(closed)
      await vi.waitFor(() => expect(victim.count(event)).toBe(2), SOON)
      expect(logCount(victim, event)).toBe(1)
      await expectUnaffected(fixture)
    },
  )

  test('is disconnected within the first 32 MiB if the client sends data without end', async ({
    fixture,
  }) => {
    const { victim } = fixture
    const socket = await openSocket(victim)
    const closed = closing(socket)
    const chunk = crypto.getRandomValues(new Uint8Array(60_000))
    const streamBody = (): void => {
      while (!socket.destroyed && socket.write(chunk));
    }
    socket.on('drain', streamBody)
    streamBody()
    await closed
    expect(socket.bytesWritten - socket.writableLength).toBeLessThan(32 * MEBIBYTE)
    await vi.waitFor(() => expect(victim.count('network.stranger')).toBe(1), SOON)
    await expectUnaffected(fixture)
  })
})

describe.concurrent('a peer with the network token', { timeout: 120_000 }, () => {
  test('can keep at most four message streams open on one connection', async ({ fixture }) => {
    const { peers, victim } = fixture
    const attacker = await peers.startRawPeer()
    const connection = await attacker.connect(victim)
    const opened = await Promise.allSettled(
      Array.from({ length: 60 }, () => connection.newStream(MESSAGE_PROTOCOL, { maxOutboundStreams: 100 })),
    )
    const streams = opened.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []))
    await vi.waitFor(() => {
      expect(streams.filter(({ status }) => status === 'open').length).toBeLessThanOrEqual(4)
    }, SOON)
    await expectUnaffected(fixture)
  })

  test('causes only one log entry by sending several malformed frames', async ({ fixture }) => {
    const { peers, victim } = fixture
    const attacker = await peers.startRawPeer()
    const connection = await attacker.connect(victim)
    const streams = await Promise.all(
      [1, 2, 3].map(() => connection.newStream(MESSAGE_PROTOCOL, { maxOutboundStreams: 9 })),
    )
    for (const stream of streams) stream.send(new Uint8Array(32).fill(0xff))
    await vi.waitFor(() => expect(victim.count('network.frame.malformed')).toBeGreaterThan(0), SOON)
    await vi.waitFor(() => expect(attacker.node.getConnections()).toEqual([]), SOON)
    expect(logCount(victim, 'network.frame.malformed')).toBe(1)
    await expectUnaffected(fixture)
  })

  test('does not disrupt other peers by connecting under 20 different peer IDs and disconnecting again', async ({
    fixture,
  }) => {
    const { peers, victim } = fixture
    const attackers = await Promise.all(Array.from({ length: 20 }, () => peers.startRawPeer()))
    await Promise.all(attackers.map((attacker) => attacker.connect(victim)))
    await vi.waitFor(() => expect(victim.network.connected()).toHaveLength(21), SOON)
    await Promise.all(attackers.map((attacker) => attacker.node.stop()))
    await vi.waitFor(() => expect(victim.network.connected()).toHaveLength(1), SOON)
    await expectUnaffected(fixture)
  })
})
