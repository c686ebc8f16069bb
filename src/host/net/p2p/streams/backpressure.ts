/** Applies backpressure to stream writes, so that a sender cannot outrun the receiver. */
import type { Stream } from '@libp2p/interface'

/** The peer appears to be connected, but neither responds nor reads data. */
export class UnreachablePeerError extends Error {
  override readonly name = 'UnreachablePeerError'
}

/**
 * Waits until a stream is writable, and fails if the peer reads nothing within the timeout. Writability is checked a
 * microtask after each `drain` event, because that event concerns the whole connection and this stream's send window
 * may still be full. libp2p's `stream.onDrain()` does not check that.
 */
export function waitUntilWritable(stream: Stream, stallTimeoutMs: number): Promise<void> {
  if (!stream.writableNeedsDrain) return Promise.resolve()

  return new Promise((resolve, reject) => {
    const finish = (error?: Error): void => {
      stream.removeEventListener('drain', onDrain)
      stream.removeEventListener('close', onClose)
      clearTimeout(timer)
      if (error === undefined) resolve()
      else reject(error)
    }

    let bufferedBytes = stream.writeBufferLength

    const check = (): void => {
      if (!stream.writableNeedsDrain) finish()
      else if (stream.writeBufferLength < bufferedBytes) timer.refresh()
      bufferedBytes = stream.writeBufferLength
    }

    const onDrain = (): void => queueMicrotask(check)
    const onClose = (): void => finish(new Error('stream closed'))
    const timer = setTimeout(
      () => finish(new UnreachablePeerError('cannot send more data, because the peer has stopped reading')),
      stallTimeoutMs,
    )

    stream.addEventListener('drain', onDrain)
    stream.addEventListener('close', onClose)
  })
}
