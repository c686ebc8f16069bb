/**
 * Manages the TCP tunnel to one peer. Either side may open the stream. The owner calls `ensureOpen` while it needs
 * the tunnel, which reopens a lost stream with backoff. After `end`, the tunnel stays closed.
 */
import type { Stream } from '@libp2p/interface'
import { backOffMs } from '../../../../core/base/back-off.ts'
import type { NodeId } from '../../../../core/base/ids.ts'
import { widenWindow } from '../../p2p/connections/yamux.ts'
import type { Network } from '../../p2p/types.ts'
import {
  SIMULTANEOUS_OPEN_WINDOW_MS,
  TUNNEL_BACKOFF_MAX_MS,
  TUNNEL_BACKOFF_MIN_MS,
  TUNNEL_OPEN_TIMEOUT_MS,
} from '../mesh-timing.ts'
import { TcpTunnel } from './tcp-tunnel.ts'
import type { TunnelMessage } from './tunnel-frames.ts'

export const TUNNEL_PROTOCOL = '/muster/path/1'
/**
 * The limit of WireGuard tunnel streams per libp2p connection. One is in use, but replaced ones may still be closing.
 */
export const TUNNEL_STREAMS_MAX = 4

export type TunnelNetwork = Pick<
  Network,
  'id' | 'streams' | 'connected' | 'dial' | 'routeTo' | 'relayTicket' | 'suspect'
>

interface PeerTunnelOptions {
  readonly network: TunnelNetwork
  readonly wireguardPort: number
  onControlMessage(message: Exclude<TunnelMessage, { kind: 'ping' | 'pong' | 'udp' }>): void
  onChange(): void
  onUdp(isOpen: boolean): void
  /** Called when the TCP tunnel's libp2p stream could not be opened, for example because the peer is disconnected. */
  onFailed(): void
  count(counter: string): void
}

export class PeerTunnel {
  readonly #peer: NodeId
  readonly #options: PeerTunnelOptions
  readonly #tunnelReady: Promise<TcpTunnel>
  #tunnel: TcpTunnel | null = null
  #isClosed = false
  #isOpening = false
  #failures = 0
  #retryAt = 0
  /** Whether the last attempt to open the tunnel found the peer disconnected. If so, a reconnect triggers a retry. */
  #isUnconnected = false
  #openedAt = Number.NEGATIVE_INFINITY

  constructor(peer: NodeId, options: PeerTunnelOptions) {
    this.#peer = peer
    this.#options = options
    this.#tunnelReady = TcpTunnel.open({
      wireguardPort: options.wireguardPort,
      onControlMessage: (message) => this.#handleMessage(message),
      onLost: (wasUsed) => {
        if (!wasUsed) this.#backOff()
        options.onChange()
      },
      onUdp: () => options.onUdp(this.#tunnel?.usesUdpRelay ?? false),
      count: options.count,
    })
    this.#tunnelReady.then(
      (tunnel) => {
        this.#tunnel = tunnel
      },
      () => {
        this.#isClosed = true
      },
    )
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  get tcpTunnel(): TcpTunnel | null {
    return this.#isClosed ? null : this.#tunnel
  }

  /**
   * Whether this machine has a smaller ID than the peer. The side with the smaller ID starts hole punching, and its
   * stream is kept if both sides open a tunnel at once.
   */
  get isInitiator(): boolean {
    return this.#options.network.id < this.#peer
  }

  /** Starts opening a stream, unless one is open or being opened, or the retry backoff is still running. */
  ensureOpen(now: number): void {
    if (this.#isClosed || this.#isOpening || this.#tunnel?.isOpen === true) return
    const isConnected = this.#options.network.routeTo(this.#peer) !== null
    if (now < this.#retryAt && !(this.#isUnconnected && isConnected)) return

    this.#isUnconnected = !isConnected
    void this.#open()
  }

  /** Uses a stream that the peer has opened, unless both sides opened one at once and this side's stream wins. */
  async accept(stream: Stream): Promise<void> {
    try {
      const tunnel = await this.#tunnelReady
      const hasJustOpenedStream =
        tunnel.isOpen && performance.now() - this.#openedAt < SIMULTANEOUS_OPEN_WINDOW_MS
      if (this.#isClosed || (hasJustOpenedStream && this.isInitiator)) {
        stream.abort(new Error('there is another tunnel'))
        return
      }
      this.#attachStream(tunnel, stream)
    } catch (error) {
      stream.abort(error as Error)
    }
  }

  end(): void {
    this.#isClosed = true
    void this.#tunnelReady.then((tunnel) => tunnel.close()).catch(() => undefined)
  }

  async #open(): Promise<void> {
    const { network, onFailed } = this.#options
    this.#isOpening = true
    const signal = AbortSignal.timeout(TUNNEL_OPEN_TIMEOUT_MS)

    try {
      const tunnel = await this.#tunnelReady
      const stream = await network.streams.open(this.#peer, TUNNEL_PROTOCOL, TUNNEL_STREAMS_MAX, signal)
      // If two peers open a tunnel to each other at once, both keep the one opened by the peer with the smaller node
      // ID.
      if (this.#isClosed || (tunnel.isOpen && !this.isInitiator)) {
        stream.abort(new Error('there is another tunnel'))
        return
      }

      this.#openedAt = performance.now()
      this.#attachStream(tunnel, stream)
    } catch {
      if (signal.aborted) network.suspect(this.#peer)
      if (!this.#isClosed) onFailed()
      this.#backOff()
    } finally {
      this.#isOpening = false
    }
  }

  #backOff(): void {
    this.#options.count('mesh.relay.unopened')
    this.#retryAt =
      performance.now() + backOffMs(this.#failures + 1, TUNNEL_BACKOFF_MIN_MS, TUNNEL_BACKOFF_MAX_MS)
    this.#failures += 1
  }

  #attachStream(tunnel: TcpTunnel, stream: Stream): void {
    widenWindow(stream)
    tunnel.attachStream(stream)
    // Ping the peer through the new tunnel stream. Its reply is the confirmation that it has accepted the stream.
    tunnel.send({ kind: 'ping', token: 0 })
    tunnel.setUdpRelay(() => this.#options.network.relayTicket(this.#peer))
    this.#options.onChange()
  }

  #handleMessage(message: TunnelMessage): void {
    this.#failures = 0
    this.#retryAt = 0
    if (message.kind === 'ping') this.#tunnel?.send({ kind: 'pong', token: message.token })
    else if (message.kind === 'udp') this.#tunnel?.wakeUdp()
    else if (message.kind !== 'pong') this.#options.onControlMessage(message)
  }
}
