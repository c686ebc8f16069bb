/** These tests wait for real timeouts, so they run concurrently. */
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import type { NodeId } from '../../../../src/core/base/ids.ts'
import { MESSAGE_BYTES_MAX } from '../../../../src/core/protocol.ts'
import { IDLE_CONNECTION_TIMEOUT_MS } from '../../../../src/host/net/p2p/connections/liveness.ts'
import { slowLink } from '../../../slow-link.ts'
import { makeAgents } from './agents.ts'
import { bytes, makePeers, newKey } from './peers.ts'

/** A generous timeout. It is not a performance requirement. */
const SOON = { timeout: 120_000, interval: 20 }

describe.concurrent('in the p2p network,', () => {
  it('messages to an unknown peer are queued up to a limit, then expire without an error', async ({
    onTestFinished,
  }) => {
    const peers = makePeers()
    onTestFinished(() => peers.end())
    const a = await peers.start()
    const nobody = (await peers.start()).id
    for (let i = 0; i < 1_000; i++) a.network.send(nobody, new Uint8Array(1_000).fill(1))
    expect(a.count('network.queue.dropped')).toBe(744)
    a.network.send(nobody, new Uint8Array(MESSAGE_BYTES_MAX + 1))
    a.network.send('no id at all' as NodeId, bytes('x'))
    a.network.dial('no id at all' as NodeId, ['/ip4/127.0.0.1/tcp/1', 'no address', ''])
    expect(a.count('network.message.unsendable')).toBe(1)
    await vi.waitFor(() => expect(a.count('network.queue.expired')).toBe(257), SOON)
  })

  it('a machine queues only a limited amount of data for a peer that stops reading, and then closes the connection to that peer', async ({
    onTestFinished,
  }) => {
    const peers = makePeers()
    onTestFinished(() => peers.end())
    const a = await peers.start()
    const deaf = await peers.startRawPeer({ onStream: (stream) => stream.pause() })
    await deaf.connect(a)
    const id = deaf.node.peerId.toString() as NodeId
    await vi.waitFor(() => expect(a.network.connected()).toEqual([id]), SOON)
    for (let i = 0; i < 100; i++) a.network.send(id, new Uint8Array(100_000).fill(1))
    expect(a.count('network.queue.dropped')).toBeGreaterThan(50)
    await vi.waitFor(() => expect(a.network.connected()).toEqual([]), SOON)
  })

  it('a revoked peer is disconnected and blocked in both directions until the revocation is lifted', async ({
    onTestFinished,
  }) => {
    const peers = makePeers()
    onTestFinished(() => peers.end())
    let opened = 0
    const a = await peers.start()
    const b = await peers.start({ peers: [a.address], onConnected: () => opened++ })
    const c = await peers.start({ peers: [a.address] })
    await vi.waitFor(() => expect(a.network.connected()).toHaveLength(2), SOON)
    a.network.setRevoked([b.id])
    await vi.waitFor(() => expect(a.network.connected()).toEqual([c.id]), SOON)
    // The revoked peer keeps dialling by itself. Try the opposite direction too.
    a.network.dial(b.id, [`/ip4/127.0.0.1/tcp/${b.address.split(':')[1]}`])
    // The revoked peer sees a rejection as a failed dial, or as a connection that closes immediately.
    await vi.waitFor(() => {
      expect(opened + b.count('network.dial.failed')).toBeGreaterThan(3)
    }, SOON)
    expect(a.network.connected()).toEqual([c.id])
    a.network.setRevoked([])
    await vi.waitFor(() => expect(a.network.connected()).toHaveLength(2), SOON)
  })

  it('a machine does not connect to a revoked peer, even if discovery.peers lists the peer’s address', async ({
    onTestFinished,
  }) => {
    const peers = makePeers()
    onTestFinished(() => peers.end())
    const opened: string[] = []
    const privateKey = await newKey()
    const listen = [`127.0.0.1:${await freePort()}`]
    const b = await peers.start({ privateKey, listen })
    await b.network.stop()
    const a = await peers.start({ peers: listen, onConnected: (peer) => opened.push(peer) })
    a.network.setRevoked([b.id])
    const again = await peers.start({ privateKey, listen })
    const failed = a.count('network.dial.failed')
    await vi.waitFor(() => expect(a.count('network.dial.failed')).toBeGreaterThan(failed + 2), SOON)
    expect([opened, again.network.connected()]).toEqual([[], []])
    a.network.setRevoked([])
    await vi.waitFor(() => expect(opened).toEqual([b.id]), SOON)
  })

  it('a machine reports network.peer-unreachable with the reason if a configured peer address refuses connections', async ({
    onTestFinished,
  }) => {
    const peers = makePeers()
    onTestFinished(() => peers.end())
    const port = await freePort()
    const a = await peers.start({ peers: [`127.0.0.1:${port}`] })
    expect(a.network.problems()).toEqual([])
    await vi.waitFor(() => expect(a.network.problems()).toHaveLength(1), SOON)
    const [problem] = a.network.problems()
    expect(problem?.code).toBe('network.peer-unreachable')
    expect(problem?.message).toMatch(`127.0.0.1:${port} (connection refused, since 20`)
  })

  it('a peer reconnects after its process is killed and restarted', async ({ onTestFinished }) => {
    const agents = makeAgents()
    onTestFinished(() => agents.end())
    const peers = makePeers()
    onTestFinished(() => peers.end())
    const a = await peers.start()
    const b = await agents.agent({ listen: [`127.0.0.1:${await freePort()}`], peers: [a.address] })
    await b.start()
    await vi.waitFor(() => expect(a.network.connected()).toEqual([b.id()]), SOON)
    await b.signal('SIGKILL')
    await vi.waitFor(() => expect(a.network.connected()).toEqual([]), SOON)
    await b.start()
    await vi.waitFor(() => expect(b.connected()).toEqual([a.id]), SOON)
  })

  it('a machine connects to a peer in discovery.peers even if that peer starts listening later', async ({
    onTestFinished,
  }) => {
    const agents = makeAgents()
    onTestFinished(() => agents.end())
    const peers = makePeers()
    onTestFinished(() => peers.end())
    const port = await freePort()
    // Only `a` can dial, because `b` has no peer addresses.
    const a = await peers.start({ peers: [`127.0.0.1:${port}`] })
    const b = await agents.agent({ listen: [`127.0.0.1:${port}`] })
    await b.start()
    await vi.waitFor(() => expect(b.connected()).toEqual([a.id]), SOON)
  })

  it('two peers connect even if a slow link delays their handshake by several seconds', async ({
    onTestFinished,
  }) => {
    const peers = makePeers()
    onTestFinished(() => peers.end())
    const b = await peers.start()
    const link = await slowLink(Number(b.address.split(':')[1]), 6_000)
    onTestFinished(link.close)
    const a = await peers.start({ peers: [`127.0.0.1:${link.port}`] })
    await vi.waitFor(() => expect(a.network.connected()).toEqual([b.id]), SOON)
  })

  it.each(['in the middle of an exchange', 'before any message'])(
    'a machine reconnects to a peer if their connection hangs %s',
    async (when) => {
      const agents = makeAgents()
      onTestFinished(() => agents.end())
      const peers = makePeers()
      onTestFinished(() => peers.end())
      const a = await peers.start()
      const b = await agents.agent({ listen: [`127.0.0.1:${await freePort()}`], peers: [a.address] })
      await b.start()
      await vi.waitFor(() => expect(a.network.connected()).toEqual([b.id()]), SOON)
      if (when.includes('middle')) {
        a.network.send(b.id(), bytes('hello'))
        await vi.waitFor(() => expect(b.messages()).toEqual(['hello']), SOON)
      }
      // The connection hangs instead of failing, because the kernel still accepts data for a stopped process.
      await b.signal('SIGSTOP')
      a.network.send(b.id(), bytes('anybody there?'))
      await vi.waitFor(() => expect(a.count('network.connection.silent')).toBe(1), SOON)
      expect(a.network.connected()).toEqual([])
      await b.signal('SIGCONT')
      await vi.waitFor(() => expect(a.network.connected()).toEqual([b.id()]), SOON)
      // Resend until a message arrives, because messages on the old connection are lost when it closes.
      await vi.waitFor(
        () => {
          a.network.send(b.id(), bytes('again'))
          expect(b.messages()).toContain('again')
        },
        { ...SOON, interval: 200 },
      )
    },
  )

  it('a machine that finds one dead connection closes its other dead connections before their idle timeout', async ({
    onTestFinished,
  }) => {
    const agents = makeAgents()
    onTestFinished(() => agents.end())
    const peers = makePeers()
    onTestFinished(() => peers.end())
    const a = await peers.start()
    const alive = await peers.start({ peers: [a.address] })
    const dying = await Promise.all([1, 2].map(() => agents.agent({ listen: [], peers: [a.address] })))
    for (const agent of dying) await agent.start()
    await vi.waitFor(() => expect(a.network.connected()).toHaveLength(3), SOON)
    const ids = dying.map((agent) => agent.id())
    for (const id of ids) a.network.send(id, bytes('hello'))
    await vi.waitFor(
      () => expect(dying.map((agent) => agent.messages())).toEqual([['hello'], ['hello']]),
      SOON,
    )
    for (const agent of dying) agent.send(a.id, 'you too')
    await vi.waitFor(() => expect(a.received).toHaveLength(2), SOON)
    for (const agent of dying) await agent.signal('SIGSTOP')
    a.network.send(ids[0] as NodeId, bytes('anybody there?'))
    // Both peers must be dropped before the idle timeout (IDLE_CONNECTION_TIMEOUT_MS) would drop them anyway.
    const sooner = { ...SOON, timeout: IDLE_CONNECTION_TIMEOUT_MS - 10_000 }
    await vi.waitFor(() => expect(a.network.connected()).toEqual([alive.id]), sooner)
    expect(a.count('network.connection.silent')).toBe(2)
  })

  it('a machine stays connected to a peer that receives messages but sends none', async ({
    onTestFinished,
  }) => {
    const peers = makePeers()
    onTestFinished(() => peers.end())
    const a = await peers.start()
    const b = await peers.start({ peers: [a.address] })
    await vi.waitFor(() => expect(a.network.connected()).toEqual([b.id]), SOON)
    for (let i = 0; i < 8; i++) {
      a.network.send(b.id, bytes(`${i}`))
      await new Promise((resolve) => setTimeout(resolve, 1_000))
    }
    expect(b.received).toHaveLength(8)
    expect(a.received).toHaveLength(0)
    expect(a.network.connected()).toEqual([b.id])
    expect(a.count('network.connection.silent')).toBe(0)
  })
})
