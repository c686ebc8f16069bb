import { hash } from 'node:crypto'
import { xsalsa20 } from '@noble/ciphers/salsa.js'
import * as fc from 'fast-check'
import { afterEach, describe, expect, it } from 'vitest'
import { MESSAGE_BYTES_MAX } from '../../../../../src/core/protocol.ts'
import { XSalsa20 } from '../../../../../src/host/net/p2p/admission/token-encryption.ts'
import { Frames, writeFrame } from '../../../../../src/host/net/p2p/streams/frames.ts'
import { MESSAGE_PROTOCOL } from '../../../../../src/host/net/p2p/streams/messages.ts'
import { eventually } from '../../../../eventually.ts'
import { bytes, makePeers, text } from '../peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

describe('libp2p private network encryption', () => {
  it('gives the same ciphertext regardless of chunk boundaries', async () => {
    const key = new Uint8Array(32).fill(3)
    const nonce = new Uint8Array(24).fill(5)
    await fc.assert(
      fc.property(fc.array(fc.uint8Array({ maxLength: 300 }), { maxLength: 12 }), (pieces) => {
        const cipher = new XSalsa20(key, nonce)
        const streamed = Buffer.concat(pieces.map((piece) => cipher.update(piece)))
        const whole = Buffer.concat(pieces)
        expect(streamed).toEqual(Buffer.from(xsalsa20(key, nonce, new Uint8Array(whole))))
      }),
    )
  })

  it('interoperates with @libp2p/pnet', async () => {
    const ours = await peers.start()
    const theirs = await peers.startRawPeer({ original: true })
    const stream = await theirs.stream(ours)
    stream.send(new Uint8Array([5, ...bytes('hello')]))
    await eventually(() => expect(ours.received.map((message) => text(message.bytes))).toEqual(['hello']))
    expect(ours.count('network.stranger')).toBe(0)
  })

  // Raw peers have no send queue, which drops messages by design when the computer is busy.
  it('carries maximum-size and small frames intact and in order', async () => {
    const sizes = [MESSAGE_BYTES_MAX, 1, 100, MESSAGE_BYTES_MAX, 63, 64, 65, MESSAGE_BYTES_MAX, 1]
    const frames = sizes.map((size, index) => new Uint8Array(size).fill(index))
    const checksum = (frame: Uint8Array) => hash('sha256', frame)
    const received = Promise.withResolvers()
    const receiver = await peers.startRawPeer({
      onStream: (stream) =>
        received.resolve(
          Array.fromAsync(new Frames(stream, { frameBytesMax: MESSAGE_BYTES_MAX }).readAll(), checksum),
        ),
    })
    const sender = await peers.startRawPeer()
    const stream = await sender.node.dialProtocol(receiver.node.getMultiaddrs(), MESSAGE_PROTOCOL)
    for (const frame of frames) await writeFrame(stream, frame)
    await stream.close()
    expect(await received.promise).toEqual(frames.map(checksum))
  })
})
