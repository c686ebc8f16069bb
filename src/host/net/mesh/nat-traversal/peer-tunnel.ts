/**
 * Manages the TCP tunnel to one peer. Either side may open the stream. Lost streams are reopened with backoff.
 *
 *     wanted ─▶ opening ─▶ open ◀─▶ lost ─▶ over
 */
import type { Stream } from '@libp2p/interface'
import { backOffMs } from '../../../../core/base/back-off.ts'
import type { NodeId } from '../../../../core/base/ids.ts'
import { widenWindow } from '../../p2p/connections/yamux.ts'
import type { Network } from '../../p2p/types.ts'
import { SIMULTANEOUS_MS, TUNNEL_OPEN_MS, TUNNEL_RETRY_MAX_MS, TUNNEL_RETRY_MIN_MS } from '../mesh-timing.ts'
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

interface PeerTunnelPorts {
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
  readonly #ports: PeerTunnelPorts
  readonly #made: Promise<TcpTunnel>
  #tunnel: TcpTunnel | null = null
  #isOver = false
  #isOpening = false
  #failures = 0
  #retryAt = 0
  /** Whether the last attempt to open the tunnel found the peer disconnected. If so, a reconnect triggers a retry. */
  #isUnconnected = false
  #openedAt = Number.NEGATIVE_INFINITY

  constructor(peer: NodeId, ports: PeerTunnelPorts) {
    this.#peer = peer
    this.#ports = ports
    this.#made = TcpTunnel.open({
      wireguardPort: ports.wireguardPort,
      onControlMessage: (message) => this.#handleMessage(message),
      onLost: (wasUsed) => {
        if (!wasUsed) this.#backOff()
        ports.onChange()
      },
      onUdp: () => ports.onUdp(this.#tunnel?.isByUdp ?? false),
      count: ports.count,
    })
    this.#made.then(
      (tunnel) => {
        this.#tunnel = tunnel
      },
      () => {
        this.#isOver = true
      },
    )
  }

  get isOver(): boolean {
    return this.#isOver
  }

  get line(): TcpTunnel | null {
    return this.#isOver ? null : this.#tunnel
  }

  /**
   * Whether this machine has a smaller ID than the peer. The side with the smaller ID starts hole punching, and its
   * stream is kept if both sides open a tunnel at once.
   */
  get isLeading(): boolean {
    return this.#ports.network.id < this.#peer
  }

  want(now: number): void {
    if (this.#isOver || this.#isOpening || this.#tunnel?.isOpen === true) return
    const isConnected = this.#ports.network.routeTo(this.#peer) !== null
    if (now < this.#retryAt && !(this.#isUnconnected && isConnected)) return
    this.#isUnconnected = !isConnected
    void this.#open()
  }

  async accept(stream: Stream): Promise<void> {
    try {
      const tunnel = await this.#made
      const isOwnNew = tunnel.isOpen && performance.now() - this.#openedAt < SIMULTANEOUS_MS
      if (this.#isOver || (isOwnNew && this.isLeading)) {
        stream.abort(new Error('there is another tunnel'))
        return
      }
      this.#use(tunnel, stream)
    } catch (error) {
      stream.abort(error as Error)
    }
  }

  end(): void {
    this.#isOver = true
    void this.#made.then((tunnel) => tunnel.close()).catch(() => undefined)
  }

  async #open(): Promise<void> {
    const { network, onFailed } = this.#ports
    this.#isOpening = true
    const signal = AbortSignal.timeout(TUNNEL_OPEN_MS)
    try {
      const tunnel = await this.#made
      const stream = await network.streams.open(this.#peer, TUNNEL_PROTOCOL, TUNNEL_STREAMS_MAX, signal)
      // If two peers open a tunnel to each other at once, both keep the one opened by the peer with the smaller node
      // ID.
      if (this.#isOver || (tunnel.isOpen && !this.isLeading)) {
        stream.abort(new Error('there is another tunnel'))
        return
      }
      this.#openedAt = performance.now()
      this.#use(tunnel, stream)
    } catch {
      if (signal.aborted) network.suspect(this.#peer)
      if (!this.#isOver) onFailed()
      this.#backOff()
    } finally {
      this.#isOpening = false
    }
  }

  #backOff(): void {
    this.#ports.count('mesh.relay.unopened')
    this.#retryAt =
      performance.now() + backOffMs(this.#failures + 1, TUNNEL_RETRY_MIN_MS, TUNNEL_RETRY_MAX_MS)
    this.#failures += 1
  }

  #use(tunnel: TcpTunnel, stream: Stream): void {
    widenWindow(stream)
    tunnel.use(stream)
    // Ping the peer through the new tunnel stream. Its reply is the confirmation that it has accepted the stream.
    tunnel.send({ kind: 'ping', token: 0 })
    tunnel.relayByUdp(() => this.#ports.network.relayTicket(this.#peer))
    this.#ports.onChange()
  }

  #handleMessage(message: TunnelMessage): void {
    this.#failures = 0
    this.#retryAt = 0
    if (message.kind === 'ping') this.#tunnel?.send({ kind: 'pong', token: message.token })
    else if (message.kind === 'udp') this.#tunnel?.wakeUdp()
    else if (message.kind !== 'pong') this.#ports.onControlMessage(message)
  }
}
