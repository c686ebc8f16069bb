/** Blocks peers: for a few seconds after a protocol violation, and permanently after revocation. */

/** How long a peer is blocked after a protocol violation. This stops floods, but lets a buggy peer reconnect soon. */
export const BLOCK_DURATION_MS = 10_000

export class BlockedPeers {
  readonly #blockedUntil = new Map<string, number>()
  #revoked: ReadonlySet<string> = new Set()

  add(peer: string, now: number): void {
    for (const [blockedPeer, until] of this.#blockedUntil) {
      if (until <= now) this.#blockedUntil.delete(blockedPeer)
    }
    this.#blockedUntil.set(peer, now + BLOCK_DURATION_MS)
  }

  setRevoked(peers: readonly string[]): void {
    this.#revoked = new Set(peers)
  }

  isRevoked(peer: string): boolean {
    return this.#revoked.has(peer)
  }

  has(peer: string, now: number): boolean {
    return this.#revoked.has(peer) || (this.#blockedUntil.get(peer) ?? 0) > now
  }
}
