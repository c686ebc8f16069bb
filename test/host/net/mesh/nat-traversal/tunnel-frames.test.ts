import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  decodeTunnelMessage,
  encodeTunnelMessage,
  FrameReader,
  isTunnelMessage,
  isWireguardMessage,
  joinFrames,
  type TunnelMessage,
} from '../../../../../src/host/net/mesh/nat-traversal/tunnel-frames.ts'

const byte = fc.integer({ min: 0, max: 255 })
const frame = fc.uint8Array({ minLength: 1, maxLength: 300 })

describe('the frame parser of the WireGuard-over-TCP tunnel', () => {
  it('returns the original frames regardless of chunk boundaries', async () => {
    await fc.assert(
      fc.property(
        fc.array(frame, { maxLength: 20 }),
        fc.array(fc.integer({ min: 1, max: 500 })),
        (frames, cuts) => {
          let rest = joinFrames(frames)
          const reader = new FrameReader()
          const read: Uint8Array[] = []
          for (const cut of [...cuts, Number.POSITIVE_INFINITY]) {
            read.push(...reader.read(rest.subarray(0, cut)))
            rest = rest.subarray(cut)
          }
          expect(read.map((each) => [...each])).toEqual(frames.map((each) => [...each]))
        },
      ),
    )
  })

  it('throws a RangeError if a frame declares a length of 0 or 65535 bytes', () => {
    expect(() => new FrameReader().read(Uint8Array.of(0, 0))).toThrow(RangeError)
    expect(() => new FrameReader().read(Uint8Array.of(255, 255, 1))).toThrow(RangeError)
  })
})

it('control messages of the WireGuard-over-TCP tunnel survive encoding and decoding, and are never mistaken for WireGuard datagrams', async () => {
  const messages: fc.Arbitrary<TunnelMessage> = fc.oneof(
    fc.constantFrom({ kind: 'please' } as const, { kind: 'udp' } as const),
    fc.record({ kind: fc.constant('turn' as const), turn: byte, heard: fc.boolean() }),
    fc.record({ kind: fc.constant('over' as const), direct: fc.boolean() }),
    fc.record({ kind: fc.constantFrom('ping' as const, 'pong' as const), token: byte }),
  )
  await fc.assert(
    fc.property(messages, (word) => {
      const encoded = encodeTunnelMessage(word)
      expect(decodeTunnelMessage(encoded)).toEqual(word)
      expect([isTunnelMessage(encoded), isWireguardMessage(encoded)]).toEqual([true, false])
    }),
  )
})

it('an unknown TCP tunnel message from a later release is ignored', () => {
  expect(decodeTunnelMessage(Uint8Array.of(0, 99, 1, 2, 3))).toBeNull()
})

it('the WireGuard-over-TCP tunnel treats a frame as a WireGuard datagram only if the frame has a valid message type and length', () => {
  const message = (first: number, length: number): Uint8Array => new Uint8Array(length).fill(first, 0, 1)
  expect([1, 2, 3, 4].map((kind) => isWireguardMessage(message(kind, 32)))).toEqual([true, true, true, true])
  expect([message(0, 32), message(5, 32), message(4, 31), message(71, 100)].some(isWireguardMessage)).toBe(
    false,
  )
})
