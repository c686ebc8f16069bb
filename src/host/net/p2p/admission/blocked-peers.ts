/** Blocks peers: for seconds if they broke the protocol, for good if revoked. */

/** Flooding is pointless, but an honest peer with a bug stays usable. */
export const BLOCKED_MS = 10_000

export class BlockedPeers {
  readonly #until = new Map<string, number>()
  #barred: ReadonlySet<string> = new Set()

  add(peer: string, now: number): void {
    for (const [other, until] of this.#until) if (until <= now) this.#until.delete(other)
    this.#until.set(peer, now + BLOCKED_MS)
  }

  setRevoked(peers: readonly string[]): void {
    this.#barred = new Set(peers)
  }

  isRevoked(peer: string): boolean {
    return this.#barred.has(peer)
  }

  has(peer: string, now: number): boolean {
    return this.#barred.has(peer) || (this.#until.get(peer) ?? 0) > now
  }
}
