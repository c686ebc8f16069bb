import type { Stream } from '@libp2p/interface'
import { multiaddrConnectionPair } from '@libp2p/utils'
import { describe, expect, it } from 'vitest'
import { until } from '../../../../../lab/machines/until.ts'
import { createYamux, widenWindow } from '../../../../../src/host/net/p2p/connections/yamux.ts'

interface Pair {
  readonly stream: Stream
  /** The number of bytes that the remote end has received. */
  received(): number
  /** The remote end of the stream, once it is open. */
  far(): Stream | null
  /** The number of frames of any type that the remote end has sent. */
  answers(): number
}

async function connect(): Promise<Pair> {
  const [here, there] = multiaddrConnectionPair()
  const [near, far] = [createYamux()().createStreamMuxer(here), createYamux()().createStreamMuxer(there)]
  let received = 0
  let answers = 0
  let other: Stream | null = null
  here.addEventListener('message', () => {
    answers += 1
  })
  far.addEventListener('stream', ({ detail }) => {
    other = detail
    detail.addEventListener('message', ({ data }) => {
      received += data.byteLength
    })
  })
  const stream = await near.createStream()
  return { stream, received: () => received, far: () => other, answers: () => answers }
}

describe('the yamux multiplexer', () => {
  it('sends no window updates for small messages', async () => {
    const { stream, received, answers } = await connect()
    for (let i = 1; i <= 100; i++) {
      stream.send(new Uint8Array(100))
      await until('a message', () => received() === i * 100, { everyMs: 1 })
    }
    // One frame acknowledges the opening of the stream.
    expect(answers()).toBeLessThanOrEqual(2)
  })

  it('keeps sending window updates, so that a 10 MiB transfer completes', async () => {
    const { stream, received, answers } = await connect()
    const piece = new Uint8Array(64 * 1024)
    for (let i = 1; i <= 160; i++) {
      if (!stream.send(piece)) await until('room', () => !stream.writableNeedsDrain, { everyMs: 1 })
    }
    await until('all of ten megabytes', () => received() === 160 * piece.length, { everyMs: 1 })
    expect(answers()).toBeGreaterThan(30)
  })

  it('buffers between 1 and 2 MiB for a paused reader if the stream’s receive window was enlarged', async () => {
    const { stream, far } = await connect()
    stream.send(new Uint8Array(1))
    const other = await until('the other end', () => far(), { everyMs: 1 })
    widenWindow(other)
    other.pause()
    stream.send(new Uint8Array(4 * 1024 * 1024))
    await until('a window', () => other.readBufferLength >= 1024 * 1024, { everyMs: 1 })
    expect(other.readBufferLength).toBeLessThan(2 * 1024 * 1024)
  })

  it('does not let the sender send more data if the reader resumes and immediately pauses again', async () => {
    const { stream, received, far } = await connect()
    stream.send(new Uint8Array(1))
    const other = await until('the other end', () => far(), { everyMs: 1 })
    await until('the first byte', () => received() === 1, { everyMs: 1 })
    other.pause()
    other.addEventListener('message', () => other.pause())
    const window = 256 * 1024
    stream.send(new Uint8Array(8 * window))
    await until('a window', () => other.readBufferLength === window, { everyMs: 1 })
    other.resume()
    expect(received()).toBe(1 + window)
    expect(other).toMatchObject({ readStatus: 'paused', recvWindowCapacity: 0 })
    other.resume()
    await until('the next window', () => other.readBufferLength > 0, { everyMs: 1 })
  })
})
