import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import type { Stream } from '@libp2p/interface'
import { streamPair } from '@libp2p/utils'
import { expect, it, onTestFinished, vi } from 'vitest'
import { nodeId } from '../../../../../src/core/base/ids.ts'
import { PeerTunnel } from '../../../../../src/host/net/mesh/nat-traversal/peer-tunnel.ts'
import { eventually } from '../../../../eventually.ts'

/** Creates the tunnel from the machine `self` to the machine `b`. The test decides how each attempt to open it ends. */
async function startTunnel(self: 'a' | 'c', wireguardPort?: number) {
  const wireguard = createSocket('udp4').bind(0, '127.0.0.1')
  await once(wireguard, 'listening')
  const attempts: PromiseWithResolvers<Stream>[] = []
  const peer = { isConnected: true }
  const ports = { onFailed: vi.fn(), onChange: vi.fn() }
  const suspect = vi.fn()

  const open = (_to: string, _protocol: string, _max: number, signal: AbortSignal): Promise<Stream> => {
    const attempt = Promise.withResolvers<Stream>()
    signal.addEventListener('abort', () => attempt.reject(signal.reason))
    attempts.push(attempt)
    return attempt.promise
  }
  const tunnel = new PeerTunnel(nodeId('b'), {
    ...ports,
    network: {
      id: nodeId(self),
      streams: { open, handle: async () => undefined },
      connected: () => [],
      dial: () => undefined,
      routeTo: () => (peer.isConnected ? { via: null, rttMs: null } : null),
      relayTicket: async () => null,
      suspect,
    },
    wireguardPort: wireguardPort ?? wireguard.address().port,
    onControlMessage: () => undefined,
    onUdp: () => undefined,
    count: () => undefined,
  })
  onTestFinished(() => {
    tunnel.end()
    wireguard.close()
  })

  /** Asks for the tunnel, and returns the attempt that this starts, if any. */
  const want = async (afterMs = 0): Promise<PromiseWithResolvers<Stream> | undefined> => {
    const before = attempts.length
    tunnel.ensureOpen(performance.now() + afterMs)
    await new Promise(setImmediate)
    return attempts[before]
  }
  await eventually(() => expect(tunnel.tcpTunnel !== null || tunnel.isClosed).toBe(true))
  return { tunnel, peer, want, suspect, ...ports }
}

function stopClock(): void {
  vi.useFakeTimers({ toFake: ['performance'] })
  onTestFinished(() => void vi.useRealTimers())
}

it('a TCP tunnel that cannot be opened is retried after 1 s, and then after 2 s', async () => {
  const { tunnel, want, onFailed } = await startTunnel('a')
  stopClock()
  let attempt = await want()

  for (const pauseMs of [1_000, 2_000]) {
    attempt?.reject(new Error('the stream was reset'))
    await new Promise(setImmediate)
    expect(await want(pauseMs - 1)).toBeUndefined()
    attempt = await want(pauseMs)
  }

  attempt?.resolve((await streamPair())[0])
  await eventually(() => expect(tunnel.tcpTunnel?.isOpen).toBe(true))
  expect(onFailed).toHaveBeenCalledTimes(2)
})

it('a TCP tunnel to a disconnected peer is retried as soon as the peer reconnects', async () => {
  const { peer, want } = await startTunnel('a')
  stopClock()
  peer.isConnected = false
  const attempt = await want()
  attempt?.reject(new Error('the peer is not connected'))
  await new Promise(setImmediate)
  expect(await want()).toBeUndefined()

  peer.isConnected = true
  expect(await want()).toBeDefined()
})

it('a TCP tunnel that the peer rejects is retried only after a delay', async () => {
  const { want, onChange } = await startTunnel('a')
  const [stream, remote] = await streamPair()
  const attempt = await want()
  attempt?.resolve(stream)
  await eventually(() => expect(onChange).toHaveBeenCalledOnce())

  stopClock()
  remote.abort(new Error('not a member of the mesh'))
  await expect.poll(() => onChange.mock.calls.length).toBe(2)
  expect(await want()).toBeUndefined()
  expect(await want(1_000)).toBeDefined()
})

it('a connection is probed if opening a TCP tunnel over it times out', async () => {
  const { want, suspect, onFailed } = await startTunnel('a')
  const timeout = vi.spyOn(AbortSignal, 'timeout').mockReturnValueOnce(AbortSignal.timeout(50))
  onTestFinished(() => timeout.mockRestore())
  await want()

  await eventually(() => expect(onFailed).toHaveBeenCalledOnce())
  expect(suspect).toHaveBeenCalledExactlyOnceWith('b')
})

it.each([
  ['a', 'own stream opens', ['open', 'aborted']],
  ['a', 'peer’s stream arrives', ['open', 'aborted']],
  ['c', 'own stream opens', ['aborted', 'open']],
  ['c', 'peer’s stream arrives', ['aborted', 'open']],
] as const)(
  'if the machines %s and b open TCP tunnels at once, the stream of the smaller ID is kept if the %s first',
  async (self, first, statuses) => {
    const { tunnel, want } = await startTunnel(self)
    const [own] = await streamPair()
    const [, incoming] = await streamPair()
    const attempt = await want()

    if (first === 'peer’s stream arrives') await tunnel.accept(incoming)
    attempt?.resolve(own)
    await new Promise(setImmediate)
    if (first === 'own stream opens') await tunnel.accept(incoming)

    expect([own.status, incoming.status]).toEqual(statuses)
  },
)

it('a TCP tunnel whose loopback socket cannot be opened ends, and rejects the peer’s stream', async () => {
  const { tunnel } = await startTunnel('a', 0)
  const [, incoming] = await streamPair()
  await tunnel.accept(incoming)
  expect([tunnel.isClosed, incoming.status]).toEqual([true, 'aborted'])
})
