/** Applies backpressure to stream writes, so that a sender cannot outrun the receiver. */
import type { Stream } from '@libp2p/interface'

/** The peer appears to be connected, but neither responds nor reads data. */
export class UnreachablePeerError extends Error {
  override readonly name = 'UnreachablePeerError'
}

/**
 * Waits until a stream is writable. `stream.onDrain()` is unsuitable because it resolves at once after its first use.
 * Every stream gets `drain` when the connection drains, and its own window is known only a microtask later.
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
    const timer = setTimeout(() => end(new UnreachablePeerError('the peer has stopped reading')), stallMs)
    stream.addEventListener('drain', onDrain)
    stream.addEventListener('close', onClose)
  })
}
