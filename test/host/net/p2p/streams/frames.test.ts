import { streamPair } from '@libp2p/utils'
import { describe, expect, it } from 'vitest'
import * as z from 'zod'
import { FrameError, Frames } from '../../../../../src/host/net/p2p/streams/frames.ts'
import {
  jsonCodec,
  ProtocolViolation,
  TypedStream,
} from '../../../../../src/host/net/p2p/streams/typed-stream.ts'
import { type RequestType, respond, sendRequest } from '../../../../../src/host/net/rpc/exchange.ts'
import { eventually } from '../../../../eventually.ts'

const LIMITS = { frameBytesMax: 1_024 }
const MS = 120_000

describe('a p2p frame', () => {
  it('consists of a varint length and the payload, which may be empty', async () => {
    const [one, other] = await streamPair()
    const received: number[] = []
    other.addEventListener('message', ({ data }) => void received.push(...data.subarray()))
    const frames = new Frames(one, LIMITS)
    for (const frame of [Buffer.from('abc'), Buffer.alloc(0), Buffer.alloc(300, 1)]) await frames.write(frame)
    await eventually(() => expect(received.length).toBe(4 + 1 + 302))
    expect(received.slice(0, 8)).toEqual([3, 97, 98, 99, 0, 0xac, 0x02, 1])
  })

  it('is read correctly if it arrives one byte at a time', async () => {
    const [one, other] = await streamPair()
    const sent = [Buffer.alloc(900, 1), Buffer.alloc(0), Buffer.alloc(5, 2)]
    for (const byte of Buffer.concat(sent.flatMap((frame) => [lengthOf(frame), frame])))
      one.send(Uint8Array.of(byte))
    const read: number[] = []
    const reading = (async () => {
      for await (const frame of new Frames(other, LIMITS).readAll()) read.push(frame.length)
    })()
    await eventually(() => expect(read).toEqual([900, 0, 5]))
    await one.close()
    await reading
  })

  it.each([
    ['oversized', Buffer.from([0xff, 0x7f, 0])],
    ['malformed', Buffer.alloc(64, 0xff)],
  ] as const)('is rejected with a FrameError if it is %s', async (kind, bytes) => {
    const [one, other] = await streamPair()
    one.send(bytes)
    await expect(new Frames(other, LIMITS).read()).rejects.toEqual(new FrameError(kind))
  })

  it('causes a connection error, not a protocol violation, if the frame is truncated', async () => {
    const [one, other] = await streamPair()
    const typed = new TypedStream(other, jsonCodec(LIMITS))
    one.send(Buffer.from([5, 1]))
    await Promise.all([
      one.close(),
      expect(typed.receive(z.string())).rejects.toMatchObject({ kind: 'cut off' }),
    ])
  })
})

it('a p2p stream is paused while its frames are not being read, and then delivers every frame in order', async () => {
  const [one, other] = await streamPair()
  const frames = new Frames(other, LIMITS)
  const writing = new Frames(one, LIMITS)
  const count = 200
  const all = (async () => {
    for (let i = 0; i < count; i++) await writing.write(Buffer.alloc(1_000, i))
  })()
  await eventually(() => expect(other.readStatus).toBe('paused'))
  for (let i = 0; i < count; i++) expect((await frames.read())[0]).toBe(i)
  expect(other.readStatus).toBe('readable')
  await all
})

it('a p2p stream stops reading as soon as the rate limiter pauses it, and resumes after the rate limiter’s delay', async () => {
  const [one, other] = await streamPair()
  const frames = new Frames(other, LIMITS)
  const sleeping = frames.pauseFor(1)
  expect(other.readStatus).toBe('paused')
  await sleeping
  await new Frames(one, LIMITS).write(Buffer.from('late'))
  expect(Buffer.from(await frames.read()).toString()).toBe('late')
})

const DOUBLE: RequestType<number, number> = {
  ...{ protocol: '/double/1', codec: jsonCodec(LIMITS), request: z.number(), response: z.number() },
  ...{ streamsMax: 1, timeoutMs: MS },
}

it('a request over a p2p stream returns the peer’s response, or fails if the response is missing or malformed', async () => {
  const asked = async (handler: (request: number) => number): Promise<number> => {
    const [one, other] = await streamPair()
    void respond(other, DOUBLE, handler)
    return sendRequest(async () => one, DOUBLE, 21)
  }
  expect(await asked((number) => 2 * number)).toBe(42)
  await expect(asked(() => JSON.parse('"many"'))).rejects.toThrow(ProtocolViolation)
  const none = asked(() => {
    throw new Error('none')
  })
  await expect(none).rejects.toThrow()
})

const lengthOf = ({ length }: Uint8Array): Buffer =>
  Buffer.from(length < 128 ? [length] : [(length & 127) | 128, length >> 7])
