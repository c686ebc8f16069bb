/** A relayed stream instead of a TCP connection, with the same handshake. */
import type { AbortOptions, Stream } from '@libp2p/interface'
import { AbstractMultiaddrConnection, type SendResult } from '@libp2p/utils'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { RENDEZVOUS } from '../../../../core/plan/orders.ts'

/** Without an IP: the relay's would seem the peer's. */
export const relayedAddress = (relay: string, peer: string): Multiaddr =>
  multiaddr(`/p2p/${relay}/p2p-circuit/p2p/${peer}`)

export const rendezvousAddress = (peer: string | null): Multiaddr =>
  multiaddr(peer === null ? '/p2p-circuit' : `/p2p-circuit/p2p/${peer}`)

/** A member, or {@link RENDEZVOUS}; null if the address is direct. */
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
    // The stream below must really have room: see `drained` in backpressure.ts.
    const pass = (): void => {
      if (!stream.writableNeedsDrain) this.onMuxerDrain()
    }
    stream.addEventListener('drain', () => queueMicrotask(pass))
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
