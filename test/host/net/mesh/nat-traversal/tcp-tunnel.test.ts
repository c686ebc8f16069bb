import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { setImmediate as turn } from 'node:timers/promises'
import type { Stream } from '@libp2p/interface'
import { streamPair } from '@libp2p/utils'
import { expect, test, vi } from 'vitest'
import { freePort } from '../../../../../lab/machines/free-port.ts'
import { TcpTunnel } from '../../../../../src/host/net/mesh/nat-traversal/tcp-tunnel.ts'
import {
  encodeTunnelMessage,
  FrameReader,
  joinFrames,
} from '../../../../../src/host/net/mesh/nat-traversal/tunnel-frames.ts'
import { eventually } from '../../../../eventually.ts'

const it = test.extend<{ tunnel: TcpTunnel; lost: () => void }>({
  // biome-ignore lint/correctness/noEmptyPattern: vitest requires a destructuring pattern here
  lost: async ({}, use) => use(vi.fn()),
  tunnel: async ({ lost }, use) => {
    const wireguard = createSocket('udp4').bind(0, '127.0.0.1')
    await once(wireguard, 'listening')
    const tunnel = await TcpTunnel.open({
      wireguardPort: wireguard.address().port,
      onControlMessage: () => undefined,
      onLost: lost,
      onUdp: () => undefined,
      count: () => undefined,
    })
    await use(tunnel)
    tunnel.close()
    wireguard.close()
  },
})

function received(stream: Stream): number[][] {
  const reader = new FrameReader()
  const frames: number[][] = []
  stream.addEventListener('message', ({ data }) => {
    frames.push(...reader.read(data.subarray()).map((frame) => [...frame]))
  })
  return frames
}

it('the WireGuard-over-TCP tunnel delivers messages on a replacement stream, even after a write to the previous stream while that stream was closing', async ({
  tunnel,
}) => {
  const [first] = await streamPair()
  tunnel.attachStream(first)
  const closed = first.close()
  expect([first.status, first.writeStatus]).toEqual(['open', 'closing'])
  tunnel.send({ kind: 'please' })
  await turn()
  await closed

  const [next, there] = await streamPair()
  const frames = received(there)
  tunnel.attachStream(next)
  tunnel.send({ kind: 'ping', token: 7 })
  await eventually(() => expect(frames).toContainEqual([0, 4, 7]))
})

it('the WireGuard-over-TCP tunnel closes when its underlying connection is dead', async ({
  tunnel,
  lost,
}) => {
  const [stream] = await streamPair()
  tunnel.attachStream(stream)
  vi.spyOn(stream, 'send').mockImplementation(() => {
    throw new Error('Cannot write to a stream that is closing')
  })
  tunnel.send({ kind: 'please' })
  await eventually(() => expect(lost).toHaveBeenCalledOnce())
  expect(tunnel.isOpen).toBe(false)
})

it.for([
  ['an empty frame', [0, 0]],
  ['a frame that is not a WireGuard message', [0, 1, 9]],
] as const)(
  'the WireGuard-over-TCP tunnel resets its stream after %s',
  async ([, bytes], { tunnel, lost }) => {
    const [stream, remote] = await streamPair()
    tunnel.attachStream(stream)
    remote.send(Uint8Array.from(bytes))
    await eventually(() => expect(remote.status).toBe('reset'))
    expect(lost).toHaveBeenCalledOnce()
  },
)

it('WireGuard keeps using a TCP tunnel for 8 s after the peer has closed a working stream', async ({
  tunnel,
  lost,
}) => {
  const [stream, remote] = await streamPair()
  tunnel.attachStream(stream)
  remote.send(Uint8Array.of(0, 2, 0, 1))
  const before = performance.now()
  await remote.close()

  await eventually(() => expect(lost).toHaveBeenCalledExactlyOnceWith(true))
  expect(tunnel.isUsable(before + 7_999)).toBe(true)
  expect(tunnel.isUsable(performance.now() + 8_000)).toBe(false)
})

it('the WireGuard-over-TCP tunnel drops the oldest frames when its queue is full', async ({ tunnel }) => {
  const [stream, remote] = await streamPair()
  const frames = received(remote)
  tunnel.send({ kind: 'please' })
  // Each ping has three bytes, and the queue holds 256 KiB.
  const capacity = Math.floor((256 * 1024) / 3)
  for (let i = 0; i < capacity; i++) tunnel.send({ kind: 'ping', token: 7 })
  tunnel.attachStream(stream)

  await eventually(() => expect(frames.length).toBeGreaterThan(0))
  expect(frames[0]).toEqual([0, 4, 7])
})

test('the WireGuard-over-TCP tunnel survives a closed WireGuard port, and delivers buffered datagrams only on request', async ({
  onTestFinished,
}) => {
  const wireguardPort = await freePort()
  const [count, onControlMessage] = [vi.fn(), vi.fn()]
  const tunnel = await TcpTunnel.open({
    wireguardPort,
    onControlMessage,
    onLost: vi.fn(),
    onUdp: vi.fn(),
    count,
  })
  onTestFinished(() => tunnel.close())
  const [stream, remote] = await streamPair()
  tunnel.attachStream(stream)
  /** Sends a datagram, and waits until the tunnel has read it. */
  const arrive = async (mark: number): Promise<void> => {
    onControlMessage.mockClear()
    remote.send(
      joinFrames([new Uint8Array(32).fill(4).fill(mark, -1), encodeTunnelMessage({ kind: 'please' })]),
    )
    await eventually(() => expect(onControlMessage).toHaveBeenCalled())
  }
  await arrive(1)
  await eventually(() => expect(count).toHaveBeenCalledWith('mesh.relay.refused'))

  const marks: number[] = []
  const wireguard = createSocket('udp4').bind(wireguardPort, '127.0.0.1')
  onTestFinished(() => void wireguard.close())
  wireguard.on('message', (datagram) => marks.push(datagram.at(-1) ?? 0))
  await once(wireguard, 'listening')
  for (const mark of [2, 3]) {
    tunnel.startBuffering()
    await arrive(mark)
    tunnel.release(mark === 3)
  }
  await eventually(() => expect(marks).toEqual([3]))
})
