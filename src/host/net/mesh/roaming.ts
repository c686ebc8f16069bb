/**
 * Notices that this machine has moved. WireGuard follows a peer by its next packet, and who only answers
 * sends none for long.
 */
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'
import type { Interfaces } from '../p2p/addresses/interfaces.ts'
import { ROAMING_APART_MS } from './mesh-timing.ts'

export class Roaming {
  readonly #onMoved: () => void
  #addresses: string | null = null
  #connected: readonly string[] = []
  #isNew = false
  #toldAt = Number.NEGATIVE_INFINITY

  constructor(onMoved: () => void) {
    this.#onMoved = onMoved
  }

  /**
   * Whether to send peers a packet. To be called every second.
   * @param connected if a connection broke, a router may have lost its NAT table
   */
  isDue(addresses: string, connected: readonly string[], now: number): boolean {
    const hasMoved = this.#addresses !== null && this.#addresses !== addresses
    if (hasMoved) this.#onMoved()
    const there = new Set(connected)
    if (hasMoved || this.#connected.some((peer) => !there.has(peer))) this.#isNew = true
    this.#addresses = addresses
    this.#connected = connected
    if (!this.#isNew || now - this.#toldAt < ROAMING_APART_MS) return false
    this.#isNew = false
    this.#toldAt = now
    return true
  }
}

/** Without the cluster's own: each pod has a link-local one. */
export const addressesOutsideMesh = (
  name: string,
  interfaces: Interfaces,
  isInside: IsClusterInternal,
): string =>
  Object.entries(interfaces)
    .flatMap(([other, entries = []]) => (other === name ? [] : entries))
    .filter(({ internal, address }) => !internal && !address.startsWith('fe80:') && !isInside(address))
    .map(({ address }) => address)
    .sort()
    .join()
