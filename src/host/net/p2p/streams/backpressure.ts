/** Applies backpressure to stream writes, so that a sender cannot outrun the receiver. */
import type { Stream } from '@libp2p/interface'

/** The peer appears to be connected, but neither responds nor reads data. */
export class UnreachablePeerError extends Error {
  override readonly name = 'UnreachablePeerError'
}

/**
 * Waits until a stream is writable, and fails if the peer reads nothing for `stallMs`. Writability is checked a
 * microtask after each `drain` event, because that event concerns the whole connection and this stream's send window
 * may still be full. libp2p's `stream.onDrain()` does not check that.
 */
export function drained(stream: Stream, stallMs: number): Promise<void> {
  if (!stream.writableNeedsDrain) return Promise.resolve()
  return new Promise((resolve, reject) => {
    const end = (error?: Error): void => {
      stream.removeEventListener('drain', onDrain)
      stream.removeEventListener('close', onClose)
      clearTimeout(timer)
      if (error === undefined) resolve()
      else reject(error)
    }

    let left = stream.writeBufferLength

    const check = (): void => {
      if (!stream.writableNeedsDrain) end()
      else if (stream.writeBufferLength < left) timer.refresh()
      left = stream.writeBufferLength
    }

    const onDrain = (): void => queueMicrotask(check)
    const onClose = (): void => end(new Error('stream closed'))
    const timer = setTimeout(
      () => end(new UnreachablePeerError('cannot send more data, because the peer has stopped reading')),
      stallMs,
    )
    stream.addEventListener('drain', onDrain)
    stream.addEventListener('close', onClose)
  })
}
