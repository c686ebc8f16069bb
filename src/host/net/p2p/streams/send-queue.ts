/** Queues outgoing frames for one peer. On overflow it drops the oldest, because newer messages supersede them. */

export const SEND_QUEUE_FRAMES_MAX = 256
export const SEND_QUEUE_BYTES_MAX = 4 * 1024 * 1024
/** Queued frames expire after this time, when the message has either been resent or is no longer needed. */
export const SEND_QUEUE_TTL_MS = 5_000

export class SendQueue {
  readonly #frames: { readonly bytes: Uint8Array; readonly at: number }[] = []
  #queuedBytes = 0

  get size(): number {
    return this.#frames.length
  }

  /** Queues a frame, and returns how many old frames were dropped to make room. */
  add(bytes: Uint8Array, now: number): number {
    this.#frames.push({ bytes, at: now })
    this.#queuedBytes += bytes.length

    let droppedCount = 0
    while (
      this.#frames.length > SEND_QUEUE_FRAMES_MAX ||
      (this.#queuedBytes > SEND_QUEUE_BYTES_MAX && this.#frames.length > 1)
    ) {
      this.#shift()
      droppedCount += 1
    }
    return droppedCount
  }

  take(): Uint8Array | undefined {
    return this.#shift()
  }

  /** Drops the expired frames, and returns their number. */
  expire(now: number): number {
    let expiredCount = 0
    while (now - (this.#frames[0]?.at ?? now) > SEND_QUEUE_TTL_MS) {
      this.#shift()
      expiredCount += 1
    }
    return expiredCount
  }

  #shift(): Uint8Array | undefined {
    const frame = this.#frames.shift()
    this.#queuedBytes -= frame?.bytes.length ?? 0
    return frame?.bytes
  }
}
