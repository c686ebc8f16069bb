/** Sends no faster than the other side receives. */
import type { Stream } from '@libp2p/interface'

/** It seems connected, but neither answers nor takes data. */
export class UnreachablePeerError extends Error {
  override readonly name = 'UnreachablePeerError'
}

/**
 * `stream.onDrain()` resolves at once after its first use. All streams hear `drain` once their connection has
 * room; their own window shows a microtask later.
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
    const look = (): void => {
      if (!stream.writableNeedsDrain) end()
      else if (stream.writeBufferLength < left) timer.refresh()
      left = stream.writeBufferLength
    }
    const onDrain = (): void => queueMicrotask(look)
    const onClose = (): void => end(new Error('stream closed'))
    const timer = setTimeout(() => end(new UnreachablePeerError('the peer has stopped reading')), stallMs)
    stream.addEventListener('drain', onDrain)
    stream.addEventListener('close', onClose)
  })
}
