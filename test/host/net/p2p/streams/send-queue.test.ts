import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  SEND_QUEUE_BYTES_MAX,
  SEND_QUEUE_FRAMES_MAX,
  SEND_QUEUE_TTL_MS,
  SendQueue,
} from '../../../../../src/host/net/p2p/streams/send-queue.ts'

describe('the send queue of a peer', () => {
  it('is limited in message count and bytes, and keeps the newest messages in order when it overflows', async () => {
    const sizes = fc.array(fc.integer({ min: 1, max: Math.floor(SEND_QUEUE_BYTES_MAX / 3) }), {
      maxLength: 400,
    })
    await fc.assert(
      fc.property(sizes, (all) => {
        const outbox = new SendQueue()
        let dropped = 0
        for (const size of all) dropped += outbox.add(new Uint8Array(size), 0)
        const left: number[] = []
        for (let frame = outbox.take(); frame !== undefined; frame = outbox.take()) left.push(frame.length)
        expect(left).toEqual(all.slice(dropped))
        expect(left.length).toBeLessThanOrEqual(SEND_QUEUE_FRAMES_MAX)
        expect(left.reduce((sum, size) => sum + size, 0)).toBeLessThanOrEqual(SEND_QUEUE_BYTES_MAX)
        expect(left.length > 0 || all.length === 0).toBe(true)
      }),
      { numRuns: 30 },
    )
  })

  it('drops a frame that has been queued for longer than the maximum age, and keeps newer frames', () => {
    const outbox = new SendQueue()
    outbox.add(new Uint8Array(1), 0)
    outbox.add(new Uint8Array(2), 3_000)
    expect(outbox.expire(SEND_QUEUE_TTL_MS)).toBe(0)
    expect(outbox.expire(SEND_QUEUE_TTL_MS + 1)).toBe(1)
    expect(outbox.take()).toHaveLength(2)
  })
})
