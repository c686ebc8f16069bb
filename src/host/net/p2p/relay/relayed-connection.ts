/** Adapts a relayed stream so that libp2p can run its normal handshake over it, as over a TCP connection. */
import type { AbortOptions, Stream } from '@libp2p/interface'
import { AbstractMultiaddrConnection, type SendResult } from '@libp2p/utils'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { RENDEZVOUS } from '../../../../core/plan/specs.ts'

/** Builds a relayed connection's address. It omits the relay's IP, which would be mistaken for the peer's. */
export const relayedAddress = (relay: string, peer: string): Multiaddr =>
  multiaddr(`/p2p/${relay}/p2p-circuit/p2p/${peer}`)

export const rendezvousAddress = (peer: string | null): Multiaddr =>
  multiaddr(peer === null ? '/p2p-circuit' : `/p2p-circuit/p2p/${peer}`)

/** Returns the relay in an address: a member's peer ID or {@link RENDEZVOUS}, or null for a direct address. */
export function relayOf(address: Multiaddr | undefined): string | null {
  const [isRelayed, relay = RENDEZVOUS] =
    /(?:\/p2p\/([^/]+))?\/p2p-circuit/.exec(address?.toString() ?? '') ?? []
  return isRelayed === undefined ? null : relay
}

export class RelayedConnection extends AbstractMultiaddrConnection {
  readonly #stream: Stream

  constructor(stream: Stream, remoteAddr: Multiaddr) {
    super({ remoteAddr, direction: stream.direction, log: stream.log.newScope('relayed') })
    this.#stream = stream
    stream.addEventListener('message', ({ data }) => this.onData(data))

    // libp2p emits `drain` when the whole connection becomes writable, even if this stream's send window is still full.
    // Pass the event on only if this stream can take more data.
    const forwardDrain = (): void => {
      if (!stream.writableNeedsDrain) this.onMuxerDrain()
    }

    stream.addEventListener('drain', () => queueMicrotask(forwardDrain))
    stream.addEventListener('end', () => void this.close().catch(() => undefined))
    stream.addEventListener('close', ({ error }) => this.onTransportClosed(error))
  }

  override sendData(data: Parameters<AbstractMultiaddrConnection['sendData']>[0]): SendResult {
    const sentBytes = data.byteLength
    return { sentBytes, canSendMore: this.#stream.send(data) }
  }

  override async sendClose(options?: AbortOptions): Promise<void> {
    await this.#stream.close(options)
  }

  override sendReset(error: Error): void {
    this.#stream.abort(error)
  }

  override sendPause(): void {
    if (this.#stream.readStatus === 'readable') this.#stream.pause()
  }

  override sendResume(): void {
    if (this.#stream.readStatus === 'paused') this.#stream.resume()
  }
}
