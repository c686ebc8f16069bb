/**
 * Finds a server's k3s or k0s that worked, and has since stopped answering altogether. No service manager notices
 * that. A restart needs no turn (rule 6): its member of the datastore does not answer either, so no quorum counts it.
 */
import type { ClusterObservation } from '../reconciler/observation.ts'

/** Far longer than a disk stalls, or the datastore is defragmented. */
export const HUNG_MS = 3 * 60_000

export class HangWatch {
  /** A start may be silent for long, and another one would take no less. */
  #hasWorked = false
  #silentSince: number | null = null

  /** The program has ended. */
  forget(): void {
    this.#hasWorked = false
  }

  isHung({ clusterId, memberState, apiReady }: ClusterObservation, now: number): boolean {
    this.#hasWorked ||= apiReady
    const isSilent = this.#hasWorked && clusterId === null && memberState === 'unknown'
    this.#silentSince = isSilent ? (this.#silentSince ?? now) : null
    return this.#silentSince !== null && now - this.#silentSince >= HUNG_MS
  }
}
