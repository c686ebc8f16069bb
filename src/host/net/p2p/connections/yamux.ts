/**
 * yamux with fewer window updates: like Go's, it waits until half of the window is used. One per data frame
 * was 40 % of an idle cluster's traffic.
 */
import type { Connection, Stream } from '@libp2p/interface'
import { yamux } from '@libp2p/yamux'
import { StreamState, YamuxStream } from '@libp2p/yamux/stream'

/** 80 Mbit/s at 100 ms. A paused stream buffers as much, and ends at 4 MiB. */
const WINDOW_BYTES_MAX = 1024 * 1024

const INITIAL_WINDOW_BYTES = 256 * 1024

/** An update also opens or accepts a stream, or is held back on purpose. */
const IS_MORE = new Set([StreamState.Init, StreamState.SYNReceived, StreamState.Paused])

interface StreamWindow {
  readonly state: StreamState
  readonly recvWindow: number
  readonly recvWindowCapacity: number
}

const { sendWindowUpdate: update, sendResume: resume } = YamuxStream.prototype

/** Changes the prototype: the muxer creates its streams itself. */
export function frugalYamux(): ReturnType<typeof yamux> {
  YamuxStream.prototype.sendWindowUpdate = function (this: YamuxStream): void {
    const { state, recvWindow, recvWindowCapacity } = this as unknown as StreamWindow
    if (IS_MORE.has(state) || recvWindowCapacity < recvWindow / 2) update.call(this)
  }
  // `resume()` first delivers the buffer. If the reader pauses again meanwhile, the original still opens the
  // window, and up to 4 MiB pile up.
  YamuxStream.prototype.sendResume = function (this: YamuxStream): void {
    if (this.readStatus !== 'paused') resume.call(this)
  }
  // liveness.ts does it.
  return yamux({ enableKeepAlive: false, streamOptions: { maxStreamWindowSize: WINDOW_BYTES_MAX } })
}

/**
 * The largest from the start: by itself it grows only within a few round trips, as measured on idle machines.
 */
export function widenWindow(stream: Stream): void {
  if (!(stream instanceof YamuxStream)) return
  Object.assign(stream, { recvWindow: WINDOW_BYTES_MAX })
  stream.sendWindowUpdate()
}

/** For relayed streams: hundreds may stall. */
export function keepWindowSmall(stream: Stream): void {
  if (stream instanceof YamuxStream) Object.assign(stream, { maxStreamWindowSize: INITIAL_WINDOW_BYTES })
}

/**
 * 12 bytes each way, also through a relay. Cannot be cancelled, as an unexpected pong ends the connection.
 * Never settles if that ends first.
 */
export async function pingConnection(connection: Connection): Promise<void> {
  const { muxer } = connection as unknown as { readonly muxer: { ping(): Promise<number> } }
  await muxer.ping()
}
