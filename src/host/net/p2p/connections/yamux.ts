/** Creates the yamux stream multiplexer, and controls the receive windows of its streams. */
import type { Connection, Stream } from '@libp2p/interface'
import { yamux } from '@libp2p/yamux'
import { YamuxStream } from '@libp2p/yamux/stream'

/**
 * The maximum yamux receive window, which allows 80 Mbit/s at a 100 ms round trip. A paused stream buffers a full
 * window, so the window must stay below the 4 MiB at which libp2p aborts the stream.
 */
const WINDOW_BYTES_MAX = 1024 * 1024

const INITIAL_WINDOW_BYTES = 256 * 1024

export function createYamux(): ReturnType<typeof yamux> {
  // yamux keepalives are off because liveness.ts detects dead connections.
  return yamux({ enableKeepAlive: false, streamOptions: { maxStreamWindowSize: WINDOW_BYTES_MAX } })
}

/**
 * Sets a stream's receive window to the maximum. yamux's auto-tuning is not enough, because it grows only a window that
 * fills within a few round trips.
 */
export function widenWindow(stream: Stream): void {
  if (!(stream instanceof YamuxStream)) return
  Object.assign(stream, { recvWindow: WINDOW_BYTES_MAX })
  stream.sendWindowUpdate()
}

/** Stops a stream's window from growing. This bounds a relay's memory when hundreds of streams stall. */
export function keepWindowSmall(stream: Stream): void {
  if (stream instanceof YamuxStream) Object.assign(stream, { maxStreamWindowSize: INITIAL_WINDOW_BYTES })
}

/**
 * Sends a yamux ping, which costs 12 bytes each way and also works through a relay. The ping cannot be cancelled,
 * because an unexpected pong closes the connection. The promise never settles if the connection closes first.
 */
export async function pingConnection(connection: Connection): Promise<void> {
  const { muxer } = connection as unknown as { readonly muxer: { ping(): Promise<number> } }
  await muxer.ping()
}
