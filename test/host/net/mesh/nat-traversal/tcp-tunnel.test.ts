import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { setImmediate as turn } from 'node:timers/promises'
import type { Stream } from '@libp2p/interface'
import { streamPair } from '@libp2p/utils'
import { expect, test, vi } from 'vitest'
import { TcpTunnel } from '../../../../../src/host/net/mesh/nat-traversal/tcp-tunnel.ts'
import { FrameReader } from '../../../../../src/host/net/mesh/nat-traversal/tunnel-frames.ts'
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
  tunnel.use(first)
  const closed = first.close()
  expect([first.status, first.writeStatus]).toEqual(['open', 'closing'])
  tunnel.send({ kind: 'please' })
  await turn()
  await closed

  const [next, there] = await streamPair()
  const frames = received(there)
  tunnel.use(next)
  tunnel.send({ kind: 'ping', token: 7 })
  await eventually(() => expect(frames).toContainEqual([0, 4, 7]))
})

it('the WireGuard-over-TCP tunnel closes when its underlying connection is dead', async ({
  tunnel,
  lost,
}) => {
  const [stream] = await streamPair()
  tunnel.use(stream)
  vi.spyOn(stream, 'send').mockImplementation(() => {
    throw new Error('Cannot write to a stream that is closing')
  })
  tunnel.send({ kind: 'please' })
  await eventually(() => expect(lost).toHaveBeenCalledOnce())
  expect(tunnel.isOpen).toBe(false)
})
