/** Provides a libp2p TCP transport that falls back to the HTTP proxy for the configured rendezvous servers. */
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { type AbortOptions, type Logger, type Transport, transportSymbol } from '@libp2p/interface'
import { type TCPComponents, tcp } from '@libp2p/tcp'
import { AbstractMultiaddrConnection, getNetConfig, type SendResult } from '@libp2p/utils'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { asError } from '../../base/as-error.ts'
import { connectWithProxyFallback } from '../../base/outbound/proxy-connection.ts'
import type { Variables } from '../../base/outbound/settings.ts'

/** The head start is long, because only a direct connection reveals the address that NAT traversal needs. */
const DIRECT_HEAD_START_MS = 2_000

export interface ProxyAccess {
  readonly env: Variables
  /** Only these servers are dialled through the proxy, because an untrusted DHT can refer us to any address. */
  readonly rendezvous: readonly string[]
}

export const tcpWithProxyFallback =
  ({ env, rendezvous }: ProxyAccess) =>
  (components: TCPComponents): Transport => {
    const directTransport = tcp()(components)
    return {
      [transportSymbol]: true,
      [Symbol.toStringTag]: 'tcp-with-proxy-fallback',
      createListener: (options) => directTransport.createListener(options),
      listenFilter: (addresses) => directTransport.listenFilter(addresses),
      dialFilter: (addresses) => directTransport.dialFilter(addresses),
      dial(address, options) {
        if (!rendezvous.some((server) => multiaddr(server).equals(address))) {
          return directTransport.dial(address, options)
        }

        const { host, port = 0 } = getNetConfig(address)
        return connectWithProxyFallback({
          target: { host, port },
          env,
          signal: options.signal,
          headStartMs: DIRECT_HEAD_START_MS,
          discard: (connection) => connection.abort(new Error('another connection was faster')),
          async connect(tunnel, signal) {
            if (tunnel === null) return await directTransport.dial(address, { ...options, signal })

            const rawConnection = new TunnelConnection(
              tunnel,
              address,
              components.logger.forComponent('muster:proxy'),
            )
            return await options.upgrader
              .upgradeOutbound(rawConnection, { ...options, signal })
              .catch((error: unknown) => {
                rawConnection.abort(asError(error))
                throw error
              })
          },
        })
      },
    }
  }

/** Adapts a socket for libp2p. @libp2p/tcp does not export its own adapter. */
class TunnelConnection extends AbstractMultiaddrConnection {
  readonly #socket: Socket

  constructor(socket: Socket, remoteAddr: Multiaddr, log: Logger) {
    super({ remoteAddr, direction: 'outbound', log })
    this.#socket = socket
    socket.on('data', (data: Buffer) => this.onData(data))
    socket.on('drain', () => this.safeDispatchEvent('drain'))
    socket.once('close', () => this.onTransportClosed(socket.errored ?? undefined))
  }

  override sendData(data: Parameters<AbstractMultiaddrConnection['sendData']>[0]): SendResult {
    return { sentBytes: data.byteLength, canSendMore: this.#socket.write(data.subarray()) }
  }

  override async sendClose(options?: AbortOptions): Promise<void> {
    if (this.#socket.destroyed) return
    this.#socket.destroySoon()
    await once(this.#socket, 'close', options)
  }

  override sendReset(): void {
    this.#socket.destroy()
  }

  override sendPause(): void {
    this.#socket.pause()
  }

  override sendResume(): void {
    this.#socket.resume()
  }
}
