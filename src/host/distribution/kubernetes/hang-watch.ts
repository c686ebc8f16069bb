/**
 * Detects a k3s or k0s server that was working and has stopped responding entirely, which no service manager notices.
 * Restarting it needs no disruption lock (rule 6 of docs/protocol.md), because its etcd member is unresponsive and is
 * not in any quorum.
 */
import type { ClusterObservation } from '../reconciler/observation.ts'

/** How long a server must be unresponsive to count as hung: much longer than a disk stall or a defragmentation. */
export const HUNG_AFTER_MS = 3 * 60_000

export class HangWatch {
  /**
   * Whether the API server has been ready since the last start. Until then, the server counts as starting, not hung.
   */
  #hasWorked = false
  #unresponsiveSince: number | null = null

  /** Resets hang detection after k3s or k0s has exited, so that its next startup is not mistaken for a hang. */
  reset(): void {
    this.#hasWorked = false
  }

  isHung({ clusterId, memberState, apiReady }: ClusterObservation, now: number): boolean {
    this.#hasWorked ||= apiReady
    const isUnresponsive = this.#hasWorked && clusterId === null && memberState === 'unknown'
    this.#unresponsiveSince = isUnresponsive ? (this.#unresponsiveSince ?? now) : null
    return this.#unresponsiveSince !== null && now - this.#unresponsiveSince >= HUNG_AFTER_MS
  }
}
