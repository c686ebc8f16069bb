/** Peers without a listen address simulate machines behind NAT. */
import type { Stream } from '@libp2p/interface'
import { lpStream } from '@libp2p/utils'
import { afterEach, describe, expect, it, vi } from 'vitest'
import type { NodeId } from '../../../../../src/core/base/ids.ts'
import { RelayBudget } from '../../../../../src/host/net/p2p/relay/relay-budget.ts'
import { waitUntilWritable } from '../../../../../src/host/net/p2p/streams/backpressure.ts'
import { deliver } from '../deliver.ts'
import { bytes, makePeers, pskOf, type TestPeer, text } from '../peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

const SOON = { timeout: 120_000, interval: 20 }
const received = (peer: TestPeer): string[] => peer.received.map((each) => text(each.bytes))
const startBehindNat = (
  relay: TestPeer,
  options: Parameters<typeof peers.start>[0] = {},
): Promise<TestPeer> => peers.start({ listen: [], peers: [relay.address], ...options })
const isConnected = (one: TestPeer, other: TestPeer): boolean => one.network.connected().includes(other.id)

/** Starts two peers behind NAT, connects them to the relay, and delivers a message from the first to the second. */
async function connectViaRelay(
  relay: TestPeer,
  more: Parameters<typeof peers.start>[0] = {},
): Promise<[TestPeer, TestPeer]> {
  const [a, b] = [await startBehindNat(relay, more), await startBehindNat(relay)]
  await vi.waitFor(() => expect(relay.network.connected()).toHaveLength(2), SOON)
  await deliver(a, b, 'hello')
  return [a, b]
}

describe('two peers that accept no inbound connections', () => {
  it('exchange messages through a relay that both can reach', async () => {
    const relay = await peers.start()
    const [a, b] = await connectViaRelay(relay)
    await deliver(b, a, 'you too')
    expect([received(a), received(b)]).toEqual([['you too'], ['hello']])
    expect(relay.received).toEqual([])
    expect(relay.count('network.relay.carried')).toBeGreaterThan(0)
    const measured = expect.any(Number)
    await vi.waitFor(() => expect(a.network.routeTo(b.id)).toEqual({ via: relay.id, rttMs: measured }), SOON)
    await vi.waitFor(() => expect(a.network.routeTo(relay.id)).toEqual({ via: null, rttMs: measured }), SOON)
  })

  it('transfer 3 MB through a relay without loss or reordering', async () => {
    const relay = await peers.start()
    const [a, b] = await connectViaRelay(relay)
    await vi.waitFor(() => expect(isConnected(a, b)).toBe(true), SOON)
    let [count, sum] = [0, 0]
    await b.network.streams.handle('/test/bulk/1', 1, async (_from: NodeId, stream: Stream) => {
      for await (const piece of stream)
        for (const byte of piece.subarray()) {
          sum = (sum * 31 + byte) % 1_000_003
          count += 1
        }
    })
    const stream = await a.network.streams.open(b.id, '/test/bulk/1', 1, AbortSignal.timeout(60_000))
    const piece = Uint8Array.from({ length: 100_000 }, (_, i) => (i * 7) % 251)
    let expected = 0
    for (let i = 0; i < 30; i++) {
      for (const byte of piece) expected = (expected * 31 + byte) % 1_000_003
      if (!stream.send(piece)) await waitUntilWritable(stream, 60_000)
    }
    await stream.close()
    await vi.waitFor(() => expect(count).toBe(3_000_000), SOON)
    expect(sum).toBe(expected)
  })

  it('switch from a relay to a direct connection once one of them can be dialled after all', async () => {
    const relay = await peers.start()
    const a = await startBehindNat(relay)
    const b = await peers.start({ peers: [relay.address], isClusterInternal: () => false })
    await vi.waitFor(() => expect(relay.network.connected()).toHaveLength(2), SOON)
    // `a` does not know the address of `b` yet.
    await deliver(a, b, 'through the relay')
    a.network.dial(b.id, [`/ip4/127.0.0.1/tcp/${b.address.split(':')[1]}`])
    await vi.waitFor(() => expect(a.network.knownPeers().map(({ id }) => id)).toContain(b.id), SOON)
    await relay.network.stop()
    await vi.waitFor(() => expect(a.network.connected()).toEqual([b.id]), SOON)
    await deliver(a, b, 'directly')
  })

  it('keep exchanging messages through a second relay if the first relay stops', async () => {
    const [first, second] = [await peers.start(), await peers.start()]
    const both = { peers: [first.address, second.address] }
    const [a, b] = [await startBehindNat(first, both), await startBehindNat(first, both)]
    await vi.waitFor(() => expect(second.network.connected()).toHaveLength(2), SOON)
    await deliver(a, b, 'one')
    await first.network.stop()
    await vi.waitFor(() => {
      if (!received(b).includes('two')) a.network.send(b.id, bytes('two'))
      expect(received(b)).toContain('two')
    }, SOON)
  })
})

describe('a revoked peer', () => {
  it('cannot connect through a relay that has not yet learned of the revocation', async () => {
    const relay = await peers.start()
    const [a, b] = await connectViaRelay(relay)
    b.network.setRevoked([a.id])
    await vi.waitFor(() => expect(isConnected(b, a)).toBe(false), SOON)
    const honest = await startBehindNat(relay)
    a.network.send(b.id, bytes('let me in'))
    await vi.waitFor(() => expect(isConnected(relay, honest)).toBe(true), SOON)
    await deliver(honest, b, 'I may')
    expect(received(b)).toEqual(['hello', 'I may'])
    expect(isConnected(b, a)).toBe(false)
  })

  it('is no longer used by other machines as a relay', async () => {
    const relay = await peers.start()
    const [a, b] = await connectViaRelay(relay)
    b.network.setRevoked([relay.id])
    await vi.waitFor(() => expect(b.network.connected()).toEqual([]), SOON)
    await vi.waitFor(() => expect(isConnected(a, b)).toBe(false), SOON)
  })

  it('cannot reach a member after a token rotation, even through a relay that still accepts the old token', async () => {
    const [OLD, NEW] = [1, 2]
    const relay = await peers.start({ token: OLD })
    const members = new Set<string>([relay.id])
    const a = await startBehindNat(relay, { token: OLD, isMember: (peer) => members.has(peer) })
    const [member, stranger] = [
      await startBehindNat(relay, { token: OLD }),
      await startBehindNat(relay, { token: OLD }),
    ]
    members.add(member.id)
    await vi.waitFor(() => expect(relay.network.connected()).toHaveLength(3), SOON)
    await a.network.renew(pskOf(NEW), '_renewed._udp.local')
    stranger.network.send(a.id, bytes('I am new'))
    await vi.waitFor(() => expect(relay.count('network.relay.carried')).toBeGreaterThan(0), SOON)
    await deliver(member, a, 'I slept')
    expect(received(a)).toEqual(['I slept'])
    expect(isConnected(a, stranger)).toBe(false)
  })
})

describe('a relay', () => {
  it('applies backpressure to the sender when the receiver stops reading', async () => {
    const relay = await peers.start()
    const [sender, receiver] = [await peers.startRawPeer(), await peers.startRawPeer()]
    await receiver.node.handle('/muster/relayed/1', async (stream) => {
      const offered = lpStream(stream)
      await offered.read()
      await offered.write(bytes('yes'))
      offered.unwrap().pause()
    })
    await receiver.connect(relay)
    await vi.waitFor(() => expect(relay.network.connected()).toHaveLength(1), SOON)
    const asked = lpStream(await (await sender.connect(relay)).newStream('/muster/relay/1'))
    await asked.write(bytes(receiver.node.peerId.toString()))
    expect(text((await asked.read()).subarray())).toBe('yes')
    const stream = asked.unwrap()
    const piece = new Uint8Array(64 * 1024)
    let sent = 0
    // A relay without backpressure would buffer all the data.
    const isStuck = async (): Promise<boolean> =>
      !stream.send(piece) &&
      (await waitUntilWritable(stream, 2_000).then(
        () => false,
        () => true,
      ))
    while (sent < 512 && !(await isStuck())) sent += 1
    expect(sent).toBeLessThan(64)
  })

  it('forwards a heartbeat immediately even while a download uses up the relay’s bandwidth limit', () => {
    const allowance = new RelayBudget()
    const [download, heartbeats] = [allowance.share('a,b'), allowance.share('a,c')]
    // Spend more of the budget than can refill during the test.
    expect(download.chargeData(1024 * 1024, 60_000)).toBe(false)
    expect(heartbeats.chargeData(400, 0.1)).toBe(true)
  })

  it('shares its bandwidth equally among pairs of peers, regardless of how many connections each pair has', async () => {
    const allowance = new RelayBudget()
    const pairs = ['a,b', 'a,b', 'a,b', 'c,d']
    const shares = pairs.map((pair) => allowance.share(pair))
    for (const share of shares) while (share.chargeData(1024 * 1024, 10));
    const served: string[] = []
    await Promise.all(shares.map((share, i) => share.waitForBudget().then(() => served.push(pairs[i] ?? ''))))
    expect(served).toEqual(['a,b', 'c,d', 'a,b', 'a,b'])
  })
})
