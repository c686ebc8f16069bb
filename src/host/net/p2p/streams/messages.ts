/**
 * Delivers messages in order and best effort, over one long-lived stream per direction. A flooding peer is throttled
 * and its excess messages are dropped. An oversized frame closes the connection. An empty frame is a keepalive.
 */
import type { Connection, Libp2p, Stream } from '@libp2p/interface'
import { nodeId } from '../../../../core/base/ids.ts'
import { MESSAGE_BYTES_MAX } from '../../../../core/protocol.ts'
import { asError } from '../../../base/as-error.ts'
import { LogThrottle } from '../../../base/log/log-throttle.ts'
import { limitsOfPeer, MESSAGES_PER_SECOND, type PeerLimits } from '../../../base/rate-limit.ts'
import { pollEvery } from '../../../base/shared-timer.ts'
import { type Connections, SUSPECT_MS } from '../connections/connections.ts'
import { Liveness, stallGraceMs } from '../connections/liveness.ts'
import { ConnectionProbes } from '../connections/probes.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import { UnreachablePeerError } from './backpressure.ts'
import { FrameError, Frames, writeFrame } from './frames.ts'
import { SendQueue } from './send-queue.ts'

export const MESSAGE_PROTOCOL = '/muster/2'
/**
 * The libp2p protocols for cluster messages. The old `/muster/1` is still accepted, so that a machine running the early
 * build 0536c11 can be told that a cluster already exists (see release-compatibility.ts).
 */
export const MESSAGE_PROTOCOLS = [MESSAGE_PROTOCOL, '/muster/1']

/** A stream counts as dead if a write makes no progress for this long, even if the connection looks open. */
const STALL_TIMEOUT_MS = 5_000
const OPEN_TIMEOUT_MS = 5_000
/** The limit on incoming message streams per connection. A peer uses one, but older ones may still be closing. */
const INBOUND_STREAMS_MAX = 4
const TICK_INTERVAL_MS = 1_000
const EMPTY_FRAME = new Uint8Array(0)

interface PeerChannel {
  readonly outbox: SendQueue
  pumping: boolean
  open: { readonly stream: Stream; readonly connection: Connection } | null
}

export interface Messages {
  send(peer: string, bytes: Uint8Array): void
  suspect(peer: string | null, timeoutMs?: number): void
  stop(): void
}

interface MessagesOptions {
  readonly node: Libp2p
  readonly connections: Connections
  readonly ports: Pick<NetworkCallbacks, 'onMessage' | 'log' | 'count'>
  readonly ping: (connection: Connection) => void
  readonly wanted: (peer: string) => void
  readonly shun: (peer: string, reason: Error) => void
}

export async function startMessages({
  node,
  connections,
  ports,
  ping,
  wanted,
  shun,
}: MessagesOptions): Promise<Messages> {
  const channels = new Map<string, PeerChannel>()
  const allowances = new Map<string, PeerLimits>()
  const liveness = new Liveness()
  const probes = new ConnectionProbes(connections, ping)
  const throttle = new LogThrottle()

  const warn = (event: string, peer: string, fields: Readonly<Record<string, number>> = {}): void => {
    ports.count(event)
    if (throttle.mayLog(`${event} ${peer}`, performance.now())) ports.log('warn', event, { peer, ...fields })
  }

  const allowanceOf = (peer: string): PeerLimits => {
    const allowance = allowances.get(peer) ?? limitsOfPeer(performance.now())
    allowances.set(peer, allowance)
    return allowance
  }

  const accept = (peer: string, bytes: Uint8Array, allowance: PeerLimits): void => {
    const now = performance.now()
    liveness.heard(peer, bytes.length === 0, now)
    if (!allowance.messages.take(1, now)) {
      warn('network.message.flood', peer, { perSecond: MESSAGES_PER_SECOND })
    } else if (bytes.length > 0) {
      deliver(peer, bytes)
    }
  }

  const deliver = (peer: string, bytes: Uint8Array): void => {
    try {
      ports.onMessage(nodeId(peer), bytes)
    } catch (error) {
      // Our own message handler threw. Log the error but keep the stream open, because the peer is not at fault.
      ports.count('network.handler.failed')
      ports.log('error', 'network.handler.failed', { peer, message: asError(error).message })
    }
  }

  const receive = async (stream: Stream, connection: Connection): Promise<void> => {
    const peer = connection.remotePeer.toString()
    const allowance = allowanceOf(peer)
    // A new stream proves that the peer is alive, so stop waiting for acknowledgements of our earlier messages. Those
    // may have been lost with an old connection, and their timeout would close this healthy one.
    liveness.heard(peer, true, performance.now())
    try {
      const frames = new Frames(stream, { frameBytesMax: MESSAGE_BYTES_MAX })
      for await (const frame of frames.all()) {
        accept(peer, frame, allowance)
        const debtMs = allowance.bytes.spend(frame.length, performance.now())
        if (debtMs > 0) await frames.rest(debtMs)
      }
      await stream.close({ signal: AbortSignal.timeout(OPEN_TIMEOUT_MS) })
    } catch (error) {
      const reason = asError(error)
      stream.abort(reason)
      if (!(reason instanceof FrameError)) return
      if (reason.kind === 'oversized') warn('network.frame.oversized', peer, { limit: MESSAGE_BYTES_MAX })
      else warn('network.frame.malformed', peer)
      shun(peer, reason)
    }
  }

  await node.handle(MESSAGE_PROTOCOLS, receive, {
    maxInboundStreams: INBOUND_STREAMS_MAX,
    maxOutboundStreams: INBOUND_STREAMS_MAX,
  })

  const streamOf = async (channel: PeerChannel, connection: Connection): Promise<Stream> => {
    const { open } = channel
    if (open?.connection === connection && open.stream.status === 'open') return open.stream
    channel.open = null
    // The previous message stream has ended, or is on a connection that is no longer the preferred one. Close the
    // stream instead of aborting it, so that its buffered messages are still delivered.
    open?.stream.close({ signal: AbortSignal.timeout(OPEN_TIMEOUT_MS) }).catch(() => undefined)
    const signal = AbortSignal.timeout(OPEN_TIMEOUT_MS)
    const stream = await connection.newStream(MESSAGE_PROTOCOLS, { signal }).catch((error: unknown) => {
      throw signal.aborted
        ? new UnreachablePeerError('timed out while opening a message stream to the peer')
        : error
    })
    channel.open = { stream, connection }
    return stream
  }

  const expire = ({ outbox }: PeerChannel): void => {
    const expired = outbox.expire(performance.now())
    for (let i = 0; i < expired; i++) ports.count('network.queue.expired')
  }

  /**
   * Logs that a connection is unresponsive, and closes it by calling `end`. Closing it causes the peer to be redialled.
   */
  const closeDead = (peer: string, end: () => void): void => {
    warn('network.connection.silent', peer)
    end()
    // Ping some of the other peers, because the outage that killed this connection may have killed theirs too.
    probes.probeSome(performance.now())
  }

  const pump = async (peer: string, channel: PeerChannel): Promise<void> => {
    const { outbox } = channel
    channel.pumping = true
    let connection: Connection | null = null
    try {
      for (;;) {
        expire(channel)
        connection = connections.to(peer)
        if (outbox.size === 0 || connection === null) return
        const stream = await streamOf(channel, connection)
        const bytes = outbox.take()
        if (bytes === undefined) return
        liveness.sent(peer, bytes.length === 0, performance.now())
        await writeFrame(stream, bytes, STALL_TIMEOUT_MS)
      }
    } catch (error) {
      const reason = asError(error)
      ports.count('network.send.failed')
      ports.log('debug', 'network.send.failed', { peer, message: reason.message })
      channel.open?.stream.abort(reason)
      channel.open = null
      if (reason instanceof UnreachablePeerError) {
        closeDead(peer, () => connections.abort(peer, reason))
      } else if (connection?.status === 'open') {
        // Sending failed although the connection is open. Drop the peer's queued messages, which would fail too.
        while (outbox.take() !== undefined) ports.count('network.queue.dropped')
      }
    } finally {
      channel.pumping = false
    }
  }

  const send = (peer: string, bytes: Uint8Array): void => {
    const channel = channels.get(peer) ?? { outbox: new SendQueue(), pumping: false, open: null }
    channels.set(peer, channel)
    const dropped = channel.outbox.add(bytes, performance.now())
    for (let i = 0; i < dropped; i++) ports.count('network.queue.dropped')
    if (!connections.has(peer)) wanted(peer)
    else if (!channel.pumping) void pump(peer, channel)
  }

  let tickedAt = performance.now()

  const tick = (): void => {
    const now = performance.now()
    const late = now - tickedAt - TICK_INTERVAL_MS
    tickedAt = now
    const excused = stallGraceMs(late)
    liveness.excuse(excused)
    probes.excuse(excused)
    const reason = (): Error => new UnreachablePeerError('the peer does not answer')
    for (const peer of liveness.dead(now)) closeDead(peer, () => connections.abort(peer, reason()))
    for (const connection of probes.dead(now)) {
      const peer = connection.remotePeer.toString()
      closeDead(peer, () => connection.abort(reason()))
      // The peer may be waiting for an acknowledgement that was lost with the dead connection. If we have a second
      // connection to the peer, acknowledge there with an empty frame, or the peer would close that connection too.
      if (connections.to(peer) !== null) send(peer, EMPTY_FRAME)
    }
    for (const peer of liveness.owed(now)) send(peer, EMPTY_FRAME)
    for (const [peer, channel] of channels) {
      if (channel.outbox.size > 0) expire(channel)
      if (channel.outbox.size === 0 && !connections.has(peer)) channels.delete(peer)
    }
    for (const [peer, { messages, bytes }] of allowances) {
      if (!connections.has(peer) && messages.isFull(now) && bytes.isFull(now)) allowances.delete(peer)
    }
  }

  const endTicks = pollEvery(TICK_INTERVAL_MS, tick)

  const suspect: Messages['suspect'] = (peer, timeoutMs) => {
    const now = performance.now()
    if (peer === null) probes.probeSome(now)
    else probes.probe(peer, now, timeoutMs)
  }

  connections.watch({
    opened: (peer) => {
      liveness.begin(peer, performance.now())
      const channel = channels.get(peer)
      if (channel !== undefined && !channel.pumping) void pump(peer, channel)
    },
    closed: (peer) => {
      liveness.end(peer)
      const channel = channels.get(peer)
      if (channel !== undefined) channel.open = null
    },
    suspected: (peer) => suspect(peer, SUSPECT_MS),
  })

  return {
    send: (peer, bytes) => {
      if (bytes.length > 0 && bytes.length <= MESSAGE_BYTES_MAX) send(peer, bytes)
      else warn('network.message.unsendable', peer, { bytes: bytes.length, limit: MESSAGE_BYTES_MAX })
    },
    suspect,
    stop: endTicks,
  }
}
