/**
 * Detects changes of this machine's addresses, so that peers can be sent a keepalive. WireGuard learns a new address
 * only from the next packet, and a machine that only answers requests may send none for a long time.
 */
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'
import { type Interfaces, isPodInterface } from '../p2p/addresses/interfaces.ts'
import { ROAMING_INTERVAL_MS } from './mesh-timing.ts'

export class Roaming {
  readonly #onAddressChange: () => void
  #addresses: string | null = null
  #connected: readonly string[] = []
  #isNotificationPending = false
  #notifiedAt = Number.NEGATIVE_INFINITY

  constructor(onAddressChange: () => void) {
    this.#onAddressChange = onAddressChange
  }

  /**
   * Whether to send all peers a WireGuard keepalive now, so that they learn our current endpoint. Call every second.
   * @param connected the connected peers. Losing one also triggers keepalives, because our router may have restarted
   * and lost its NAT mappings
   */
  isKeepaliveDue(addresses: string, connected: readonly string[], now: number): boolean {
    const hasMoved = this.#addresses !== null && this.#addresses !== addresses
    if (hasMoved) this.#onAddressChange()

    const connectedNow = new Set(connected)
    if (hasMoved || this.#connected.some((peer) => !connectedNow.has(peer))) {
      this.#isNotificationPending = true
    }
    this.#addresses = addresses
    this.#connected = connected

    if (!this.#isNotificationPending || now - this.#notifiedAt < ROAMING_INTERVAL_MS) return false
    this.#isNotificationPending = false
    this.#notifiedAt = now
    return true
  }
}

/** Lists the local addresses, excluding cluster-internal and link-local ones, which change with every pod. */
export const addressesOutsideMesh = (
  meshInterface: string,
  interfaces: Interfaces,
  isClusterInternal: IsClusterInternal,
): string =>
  Object.entries(interfaces)
    .flatMap(([nicName, entries = []]) =>
      nicName === meshInterface || isPodInterface(nicName) ? [] : entries,
    )
    .filter(
      ({ internal, address }) => !internal && !address.startsWith('fe80:') && !isClusterInternal(address),
    )
    .map(({ address }) => address)
    .sort()
    .join()
