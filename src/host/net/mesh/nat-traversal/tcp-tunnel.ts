/**
 * Carries WireGuard's datagrams to one peer over a libp2p stream, and so over TCP, where UDP is blocked. While a
 * UDP relay is open, the datagrams go through that relay instead.
 *
 *     WireGuard ─▶ socket on loopback, the peer's endpoint ─▶ stream ─▶ the other side's socket ─▶ its WireGuard
 */
import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import type { Stream, StreamMessageEvent } from '@libp2p/interface'
import {
  PUNCH_BUFFER_BYTES_MAX,
  TUNNEL_GRACE_MS,
  TUNNEL_IDLE_TIMEOUT_MS,
  TUNNEL_QUEUE_BYTES_MAX,
  TUNNEL_WRITE_BYTES_MAX,
  UDP_RECEIVE_BUFFER_BYTES,
  WRITE_BATCH_WINDOW_MS,
} from '../mesh-timing.ts'
import {
  decodeTunnelMessage,
  encodeTunnelMessage,
  FrameReader,
  isTunnelMessage,
  isWireguardMessage,
  joinFrames,
  type TunnelMessage,
} from './tunnel-frames.ts'
import { UdpRelayClient } from './udp-relay-client.ts'
import type { RelayTicket } from './udp-relay-tickets.ts'

const LOOPBACK = '127.0.0.1'

interface TcpTunnelOptions {
  readonly wireguardPort: number
  onControlMessage(message: TunnelMessage): void
  /**
   * Called when the tunnel's libp2p stream closes. `wasUsed` is false if the peer never sent anything on the stream.
   */
  onLost(wasUsed: boolean): void
  onUdp(): void
  count(counter: string): void
}

export class TcpTunnel {
  readonly endpoint: string
  readonly #socket: Socket
  readonly #options: TcpTunnelOptions
  #stream: Stream | null = null
  #udpRelay: UdpRelayClient | null = null
  #queue: Uint8Array[] = []
  #queuedBytes = 0
  #flushedAt = Number.NEGATIVE_INFINITY
  #isFlushScheduled = false
  /** The incoming datagrams buffered by {@link startBuffering}, or null when not buffering. */
  #heldDatagrams: Uint8Array[] | null = null
  #heldBytes = 0
  #lastUsedAt = performance.now()
  #lostAt = Number.NEGATIVE_INFINITY

  private constructor(socket: Socket, options: TcpTunnelOptions) {
    this.#socket = socket
    this.#options = options
    this.endpoint = `${LOOPBACK}:${socket.address().port}`
    socket.on('message', this.#sendToPeer)
    // Record socket errors in a metric without closing the tunnel. ECONNREFUSED is normal while WireGuard is not yet
    // listening on its port.
    socket.on('error', () => options.count('mesh.relay.refused'))
  }

  static async open(options: TcpTunnelOptions): Promise<TcpTunnel> {
    return new TcpTunnel(await connectToWireguard(options.wireguardPort), options)
  }

  get isOpen(): boolean {
    return this.#stream !== null
  }

  /** Whether the TCP tunnel is open, or broke so recently that WireGuard should keep using it while it reconnects. */
  isUsable(now: number): boolean {
    return this.isOpen || now - this.#lostAt < TUNNEL_GRACE_MS
  }

  /** Whether the tunnel has carried no WireGuard datagrams recently. Control messages do not count. */
  isIdle(now: number): boolean {
    return now - this.#lastUsedAt > TUNNEL_IDLE_TIMEOUT_MS
  }

  attachStream(stream: Stream): void {
    const previousStream = this.#stream
    const reader = new FrameReader()
    let isUsed = false
    this.#stream = stream
    this.#lastUsedAt = performance.now()

    const handleClose = (): void => {
      if (this.#stream !== stream) return
      this.#stream = null
      if (isUsed) this.#lostAt = performance.now()
      this.#queue = []
      this.#queuedBytes = 0
      this.#options.onLost(isUsed)
    }

    stream.addEventListener('message', ({ data }: StreamMessageEvent) => {
      try {
        for (const frame of reader.read(data.subarray())) {
          isUsed = true
          this.#handleFrame(frame)
        }
      } catch (error) {
        stream.abort(error as Error)
      }
    })

    // When backpressure ends, delay sending the queued datagrams by two microtasks. That gives libp2p time to mark the
    // stream as writable, and lets other streams on the connection write first, so that they are not starved.
    stream.addEventListener('drain', () => queueMicrotask(() => queueMicrotask(this.#flush)))
    stream.addEventListener('remoteCloseWrite', () => stream.abort(new Error('the peer ended the stream')))
    stream.addEventListener('close', handleClose)

    previousStream?.abort(new Error('another stream took its place'))
    if (stream.status !== 'open') handleClose()
  }

  get usesUdpRelay(): boolean {
    return this.#udpRelay?.isOpen ?? false
  }

  /** Starts sending datagrams through a UDP relay, given a source of access tickets. Null stops using the relay. */
  setUdpRelay(requestTicket: (() => Promise<RelayTicket | null>) | null): void {
    this.#udpRelay?.close()
    this.#udpRelay =
      requestTicket &&
      new UdpRelayClient({
        requestTicket,
        onAttempt: () => this.send({ kind: 'udp' }),
        onChange: this.#options.onUdp,
        onDatagram: this.#sendToWireguard,
        count: this.#options.count,
      })
  }

  wakeUdp(): void {
    this.#udpRelay?.wake()
  }

  send(message: TunnelMessage): void {
    this.#enqueue(encodeTunnelMessage(message))
  }

  /** Buffers incoming datagrams during hole punching, so that WireGuard does not roam back to the tunnel. */
  startBuffering(): void {
    this.#heldDatagrams ??= []
  }

  /** Stops buffering. The buffered datagrams go to WireGuard if `deliver` is true, and are dropped otherwise. */
  release(deliver: boolean): void {
    const heldDatagrams = this.#heldDatagrams ?? []
    this.#heldDatagrams = null
    this.#heldBytes = 0
    if (deliver) for (const datagram of heldDatagrams) this.#socket.send(datagram)
  }

  close(): void {
    const stream = this.#stream
    this.#stream = null
    stream?.abort(new Error('the tunnel is not needed'))
    this.#udpRelay?.close()
    this.#socket.close()
  }

  readonly #sendToPeer = (datagram: Uint8Array): void => {
    if (!isWireguardMessage(datagram)) return
    this.#lastUsedAt = performance.now()
    if (this.#udpRelay?.isOpen === true) this.#udpRelay.send(datagram)
    else if (this.#stream !== null) this.#enqueue(datagram)
  }

  #enqueue(frame: Uint8Array): void {
    this.#queue.push(frame)
    this.#queuedBytes += frame.length
    while (this.#queuedBytes > TUNNEL_QUEUE_BYTES_MAX) {
      this.#queuedBytes -= this.#queue.shift()?.length ?? 0
      this.#options.count('mesh.relay.dropped')
    }

    if (this.#queuedBytes >= TUNNEL_WRITE_BYTES_MAX) this.#flush()
    if (this.#isFlushScheduled || this.#queue.length === 0) return
    this.#isFlushScheduled = true

    const flush = (): void => {
      this.#isFlushScheduled = false
      this.#flush()
    }

    // Leave WRITE_BATCH_WINDOW_MS between writes, so that under load several datagrams share one write.
    const delayMs = this.#flushedAt + WRITE_BATCH_WINDOW_MS - performance.now()
    if (delayMs > 0) setTimeout(flush, delayMs)
    else setImmediate(flush)
  }

  readonly #flush = (): void => {
    const stream = this.#stream
    this.#flushedAt = performance.now()
    // Check `writeStatus`: a stream on a closing connection is still `open` but rejects writes.
    while (this.#queue.length > 0 && stream?.writeStatus === 'writable' && !stream.writableNeedsDrain) {
      let batchBytes = 0
      const batchLength = this.#queue.findIndex((frame) => {
        batchBytes += frame.length
        return batchBytes > TUNNEL_WRITE_BYTES_MAX
      })
      // Take the frames that fit in one write. Take all if all fit (-1), or if even the first is too large (0).
      const frames = this.#queue.splice(0, batchLength < 1 ? this.#queue.length : batchLength)
      for (const frame of frames) this.#queuedBytes -= frame.length

      try {
        stream.send(joinFrames(frames))
      } catch (error) {
        // `send` throws if the connection has just closed. Abort the stream, as rethrowing would crash the daemon.
        stream.abort(error as Error)
        return
      }
    }
  }

  #handleFrame(frame: Uint8Array): void {
    if (isTunnelMessage(frame)) {
      const message = decodeTunnelMessage(frame)
      if (message !== null) this.#options.onControlMessage(message)
      return
    }

    if (!isWireguardMessage(frame)) throw new RangeError('not a WireGuard message')
    this.#sendToWireguard(frame)
  }

  readonly #sendToWireguard = (frame: Uint8Array): void => {
    this.#lastUsedAt = performance.now()
    if (this.#heldDatagrams === null) {
      this.#socket.send(frame)
    } else if (this.#heldBytes + frame.length <= PUNCH_BUFFER_BYTES_MAX) {
      // Copy the frame, because a view would keep the whole received buffer in memory.
      this.#heldDatagrams.push(new Uint8Array(frame))
      this.#heldBytes += frame.length
    }
  }
}

/** Opens a loopback UDP socket that is connected to WireGuard's port, so it ignores all other senders. */
async function connectToWireguard(wireguardPort: number): Promise<Socket> {
  const socket = createSocket({ type: 'udp4', recvBufferSize: UDP_RECEIVE_BUFFER_BYTES })
  try {
    socket.bind(0, LOOPBACK)
    await once(socket, 'listening')
    socket.connect(wireguardPort, LOOPBACK)
    await once(socket, 'connect')
    return socket
  } catch (error) {
    socket.close()
    throw error
  }
}
