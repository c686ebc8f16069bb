/**
 * Gives access to the libp2p network to components that start before it. Their callbacks run in registration order once
 * the network has started.
 */
import type { NodeId } from '../../../core/base/ids.ts'
import type { Network } from './types.ts'

type OpenCallback = (network: Network) => Promise<void>

export class NetworkHandle {
  readonly #openCallbacks: OpenCallback[] = []
  #revoked: readonly NodeId[] = []
  #network: Network | null = null

  get current(): Network | null {
    return this.#network
  }

  onOpen(callback: OpenCallback): void {
    this.#openCallbacks.push(callback)
  }

  async open(network: Network): Promise<void> {
    this.#network = network
    network.setRevoked(this.#revoked)
    for (const callback of this.#openCallbacks) await callback(network)
  }

  // The methods below forward to the libp2p network. They are safe to call before the network has started.
  readonly send = (to: NodeId, bytes: Uint8Array): void => this.#network?.send(to, bytes)
  readonly dial = (peer: NodeId, addresses: readonly string[]): void => this.#network?.dial(peer, addresses)
  readonly publish = (key: string, value: Uint8Array): void => void this.#network?.publish(key, value)
  readonly lookup = async (key: string): Promise<Uint8Array[]> => (await this.#network?.lookup(key)) ?? []

  readonly setRevoked = (peers: readonly NodeId[]): void => {
    this.#revoked = peers
    this.#network?.setRevoked(peers)
  }
}
