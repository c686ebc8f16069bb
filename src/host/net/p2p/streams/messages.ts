/**
 * Delivers messages in order and best effort, over one long-lived stream per direction. A flooding peer is throttled
 * and its excess messages are dropped. An oversized frame closes the connection. An empty frame is a keepalive.
 */
import type { Connection, Libp2p, Stream } from '@libp2p/interface'
import { nodeId } from '../../../../core/base/ids.ts'
import { MESSAGE_BYTES_MAX } from '../../../../core/protocol.ts'
import { asError } from '../../../base/as-error.ts'
import { LogThrottle } from '../../../base/log/log-throttle.ts'
import { createPeerLimits, MESSAGES_PER_SECOND, type PeerLimits } from '../../../base/rate-limit.ts'
import { pollEvery } from '../../../base/shared-timer.ts'
import { type Connections, SUSPECT_PROBE_TIMEOUT_MS } from '../connections/connections.ts'
import { Liveness, stallGraceMs } from '../connections/liveness.ts'
import { ConnectionProbes } from '../connections/probes.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import { UnreachablePeerError } from './backpressure.ts'
import { FrameError, Frames, writeFrame } from './frames.ts'
import { SendQueue } from './send-queue.ts'

/** The libp2p protocol for cluster messages. It never changes, so that every release can discover every cluster. */
export const MESSAGE_PROTOCOL = '/muster/2'

/** A stream counts as dead if a write makes no progress for this long, even if the connection looks open. */
const STALL_TIMEOUT_MS = 5_000
/** This is long, because a new connection's first stream competes with other handshakes on an overloaded machine. */
const OPEN_TIMEOUT_MS = 20_000
const CLOSE_TIMEOUT_MS = 5_000
/** The limit on incoming message streams per connection. A peer uses one, but older ones may still be closing. */
const INBOUND_STREAMS_MAX = 4
const TICK_INTERVAL_MS = 1_000
const EMPTY_FRAME = new Uint8Array(0)

interface PeerChannel {
  readonly outbox: SendQueue
  isSending: boolean
  open: { readonly stream: Stream; readonly connection: Connection } | null
}

export interface Messages {
  send(peer: string, bytes: Uint8Array): void
  /** Probes whether the connection to a peer is still alive. With null, probes a sample of all connections. */
  suspect(peer: string | null, timeoutMs?: number): void
  stop(): void
}

interface MessagesOptions {
  readonly node: Libp2p
  readonly connections: Connections
  readonly callbacks: Pick<NetworkCallbacks, 'onMessage' | 'log' | 'count'>
  readonly ping: (connection: Connection) => void
  readonly requestConnection: (peer: string) => void
  readonly blockPeer: (peer: string, reason: Error) => void
}

export async function startMessages(options: MessagesOptions): Promise<Messages> {
  const transport = new MessageTransport(options)
  await transport.start()
  return transport
}

/** The members of {@link Messages} are arrow functions, because callers pass them on as callbacks. */
class MessageTransport implements Messages {
  readonly #options: MessagesOptions
  readonly #connections: Connections
  readonly #callbacks: MessagesOptions['callbacks']
  readonly #probes: ConnectionProbes
  readonly #channels = new Map<string, PeerChannel>()
  readonly #rateLimits = new Map<string, PeerLimits>()
  readonly #liveness = new Liveness()
  readonly #logThrottle = new LogThrottle()
  #lastTickAt = 0
  #stopTicks = (): void => undefined

  constructor(options: MessagesOptions) {
    this.#options = options
    this.#connections = options.connections
    this.#callbacks = options.callbacks
    this.#probes = new ConnectionProbes(options.connections, options.ping)
  }

  async start(): Promise<void> {
    await this.#options.node.handle(
      MESSAGE_PROTOCOL,
      (stream, connection) => this.#receive(stream, connection),
      {
        maxInboundStreams: INBOUND_STREAMS_MAX,
        maxOutboundStreams: INBOUND_STREAMS_MAX,
      },
    )

    this.#lastTickAt = performance.now()
    this.#stopTicks = pollEvery(TICK_INTERVAL_MS, () => this.#tick())
    this.#connections.watch({
      opened: (peer) => this.#onConnected(peer),
      closed: (peer) => this.#onDisconnected(peer),
      suspected: (peer) => this.suspect(peer, SUSPECT_PROBE_TIMEOUT_MS),
    })
  }

  readonly send = (peer: string, bytes: Uint8Array): void => {
    if (bytes.length > 0 && bytes.length <= MESSAGE_BYTES_MAX) this.#enqueue(peer, bytes)
    else this.#warn('network.message.unsendable', peer, { bytes: bytes.length, limit: MESSAGE_BYTES_MAX })
  }

  readonly suspect = (peer: string | null, timeoutMs?: number): void => {
    const now = performance.now()
    if (peer === null) this.#probes.probeSample(now)
    else this.#probes.probe(peer, now, timeoutMs)
  }

  readonly stop = (): void => this.#stopTicks()

  #onConnected(peer: string): void {
    this.#liveness.begin(peer, performance.now())
    const channel = this.#channels.get(peer)
    if (channel !== undefined && !channel.isSending) void this.#sendQueued(peer, channel)
  }

  #onDisconnected(peer: string): void {
    this.#liveness.end(peer)
    const channel = this.#channels.get(peer)
    if (channel !== undefined) channel.open = null
  }

  /** Reads a peer's message stream until it ends. */
  async #receive(stream: Stream, connection: Connection): Promise<void> {
    const peer = connection.remotePeer.toString()
    const rateLimits = this.#rateLimitsOf(peer)
    // A new stream proves that the peer is alive, so stop waiting for acknowledgements of our earlier messages. Those
    // may have been lost with an old connection, and their timeout would close this healthy one. The stream is
    // recorded like an empty frame (`true`), which needs no acknowledgement itself.
    this.#liveness.recordReceived(peer, true, performance.now())

    try {
      const frames = new Frames(stream, { frameBytesMax: MESSAGE_BYTES_MAX })
      for await (const frame of frames.readAll()) {
        this.#handleFrame(peer, frame, rateLimits)
        const delayMs = rateLimits.bytes.spend(frame.length, performance.now())
        if (delayMs > 0) await frames.pauseFor(delayMs)
      }
      await stream.close({ signal: AbortSignal.timeout(CLOSE_TIMEOUT_MS) })
    } catch (error) {
      const reason = asError(error)
      stream.abort(reason)
      if (!(reason instanceof FrameError)) return

      if (reason.kind === 'oversized') {
        this.#warn('network.frame.oversized', peer, { limit: MESSAGE_BYTES_MAX })
      } else {
        this.#warn('network.frame.malformed', peer)
      }
      this.#options.blockPeer(peer, reason)
    }
  }

  #rateLimitsOf(peer: string): PeerLimits {
    const rateLimits = this.#rateLimits.get(peer) ?? createPeerLimits(performance.now())
    this.#rateLimits.set(peer, rateLimits)
    return rateLimits
  }

  #handleFrame(peer: string, bytes: Uint8Array, rateLimits: PeerLimits): void {
    const now = performance.now()
    this.#liveness.recordReceived(peer, bytes.length === 0, now)
    if (!rateLimits.messages.take(1, now)) {
      this.#warn('network.message.flood', peer, { perSecond: MESSAGES_PER_SECOND })
    } else if (bytes.length > 0) {
      this.#deliver(peer, bytes)
    }
  }

  #deliver(peer: string, bytes: Uint8Array): void {
    try {
      this.#callbacks.onMessage(nodeId(peer), bytes)
    } catch (error) {
      // Our own message handler threw. Log the error but keep the stream open, because the peer is not at fault.
      this.#callbacks.count('network.handler.failed')
      this.#callbacks.log('error', 'network.handler.failed', { peer, message: asError(error).message })
    }
  }

  #enqueue(peer: string, bytes: Uint8Array): void {
    const channel = this.#channels.get(peer) ?? { outbox: new SendQueue(), isSending: false, open: null }
    this.#channels.set(peer, channel)

    const droppedCount = channel.outbox.add(bytes, performance.now())
    for (let i = 0; i < droppedCount; i++) this.#callbacks.count('network.queue.dropped')

    if (!this.#connections.has(peer)) this.#options.requestConnection(peer)
    else if (!channel.isSending) void this.#sendQueued(peer, channel)
  }

  /** Sends a peer's queued frames until the queue is empty, the peer disconnects or a write fails. */
  async #sendQueued(peer: string, channel: PeerChannel): Promise<void> {
    const { outbox } = channel
    channel.isSending = true
    let connection: Connection | null = null

    try {
      for (;;) {
        this.#dropExpiredFrames(channel)
        connection = this.#connections.connectionTo(peer)
        if (outbox.size === 0 || connection === null) return

        const stream = await ensureStream(channel, connection)
        const bytes = outbox.take()
        if (bytes === undefined) return
        this.#liveness.recordSent(peer, bytes.length === 0, performance.now())
        await writeFrame(stream, bytes, STALL_TIMEOUT_MS)
      }
    } catch (error) {
      this.#onSendFailed(peer, channel, connection, asError(error))
    } finally {
      channel.isSending = false
    }
  }

  #onSendFailed(peer: string, channel: PeerChannel, connection: Connection | null, reason: Error): void {
    this.#callbacks.count('network.send.failed')
    this.#callbacks.log('debug', 'network.send.failed', { peer, message: reason.message })
    channel.open?.stream.abort(reason)
    channel.open = null

    if (reason instanceof UnreachablePeerError) {
      this.#closeDead(peer, () => this.#connections.abort(peer, reason))
    } else if (connection?.status === 'open') {
      // Sending failed although the connection is open. Drop the peer's queued messages, which would fail too.
      while (channel.outbox.take() !== undefined) this.#callbacks.count('network.queue.dropped')
    }
  }

  #dropExpiredFrames({ outbox }: PeerChannel): void {
    const expiredCount = outbox.expire(performance.now())
    for (let i = 0; i < expiredCount; i++) this.#callbacks.count('network.queue.expired')
  }

  #tick(): void {
    const now = performance.now()
    const graceMs = stallGraceMs(now - this.#lastTickAt - TICK_INTERVAL_MS)
    this.#lastTickAt = now
    this.#liveness.extendDeadlines(graceMs)
    this.#probes.extendDeadlines(graceMs)

    this.#closeDeadConnections(now)
    for (const peer of this.#liveness.peersOwedAck(now)) this.#enqueue(peer, EMPTY_FRAME)
    this.#prunePeerState(now)
  }

  #closeDeadConnections(now: number): void {
    const timeoutError = (): Error => new UnreachablePeerError('the peer does not answer')

    for (const peer of this.#liveness.deadPeers(now)) {
      this.#closeDead(peer, () => this.#connections.abort(peer, timeoutError()))
    }

    for (const connection of this.#probes.takeDeadConnections(now)) {
      const peer = connection.remotePeer.toString()
      this.#closeDead(peer, () => connection.abort(timeoutError()))
      // The peer may be waiting for an acknowledgement that was lost with the dead connection. If we have a second
      // connection to the peer, acknowledge there with an empty frame, or the peer would close that connection too.
      if (this.#connections.connectionTo(peer) !== null) this.#enqueue(peer, EMPTY_FRAME)
    }
  }

  /** Logs that a connection is unresponsive, and closes it. Closing it causes the peer to be redialled. */
  #closeDead(peer: string, close: () => void): void {
    this.#warn('network.connection.silent', peer)
    close()
    // Ping some of the other peers, because the outage that killed this connection may have killed theirs too.
    this.#probes.probeSample(performance.now())
  }

  /** Drops expired frames, and forgets the empty queues and refilled rate limits of disconnected peers. */
  #prunePeerState(now: number): void {
    for (const [peer, channel] of this.#channels) {
      if (channel.outbox.size > 0) this.#dropExpiredFrames(channel)
      if (channel.outbox.size === 0 && !this.#connections.has(peer)) this.#channels.delete(peer)
    }

    for (const [peer, { messages, bytes }] of this.#rateLimits) {
      if (!this.#connections.has(peer) && messages.isFull(now) && bytes.isFull(now)) {
        this.#rateLimits.delete(peer)
      }
    }
  }

  #warn(event: string, peer: string, fields: Readonly<Record<string, number>> = {}): void {
    this.#callbacks.count(event)
    if (this.#logThrottle.mayLog(`${event} ${peer}`, performance.now())) {
      this.#callbacks.log('warn', event, { peer, ...fields })
    }
  }
}

/** Returns the channel's message stream on this connection, and opens it if necessary. */
async function ensureStream(channel: PeerChannel, connection: Connection): Promise<Stream> {
  const { open } = channel
  if (open?.connection === connection && open.stream.status === 'open') return open.stream

  // The previous message stream has ended, or is on a connection that is no longer the preferred one. Close the
  // stream instead of aborting it, so that its buffered messages are still delivered.
  channel.open = null
  open?.stream.close({ signal: AbortSignal.timeout(CLOSE_TIMEOUT_MS) }).catch(() => undefined)

  const signal = AbortSignal.timeout(OPEN_TIMEOUT_MS)
  const stream = await connection.newStream(MESSAGE_PROTOCOL, { signal }).catch((error: unknown) => {
    throw signal.aborted
      ? new UnreachablePeerError('timed out while opening a message stream to the peer')
      : error
  })
  channel.open = { stream, connection }
  return stream
}
