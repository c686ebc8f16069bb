/**
 * Detects a k3s or k0s that was working and has stopped responding entirely, which no service manager notices.
 * Restarting a server needs no disruption lock (rule 6 of docs/protocol.md), because its etcd member is unresponsive
 * and is not in any quorum.
 */

/** How long k3s or k0s must be unresponsive to count as hung: much longer than a disk stall or a defragmentation. */
export const HUNG_AFTER_MS = 3 * 60_000
/** How long k3s must neither use nor await the CPU or the disk to count as frozen. Its timers fire every second. */
export const FROZEN_AFTER_MS = 5_000

export interface HangSample {
  readonly isUnresponsive: boolean
  /** The CPU time that k3s has used. Null if it is unknown, or if a thread runs or waits for the CPU or the disk. */
  readonly idleCpuTicks: number | null
  readonly unreachableMachines: readonly string[]
}

/**
 * `frozen` is a k3s that does nothing at all, which a slow k3s never is. It is restarted early if another machine fails,
 * because it still routes to that machine's pods, and the failover may need its API or its etcd member.
 */
export type HangVerdict = 'hung' | 'frozen' | null

export class HangWatch {
  #unresponsiveSince: number | null = null
  #idle: { readonly cpuTicks: number; readonly since: number } | null = null
  /** The machines that were unreachable when k3s last responded, and that its routes therefore account for. */
  #knownUnreachable: readonly string[] | null = null

  /** Resets hang detection after k3s or k0s has exited. */
  reset(): void {
    this.#unresponsiveSince = null
    this.#idle = null
  }

  judge({ isUnresponsive, idleCpuTicks, unreachableMachines }: HangSample, now: number): HangVerdict {
    if (!isUnresponsive) {
      this.reset()
      this.#knownUnreachable = unreachableMachines
      return null
    }

    this.#unresponsiveSince ??= now
    if (idleCpuTicks !== this.#idle?.cpuTicks) {
      this.#idle = idleCpuTicks === null ? null : { cpuTicks: idleCpuTicks, since: now }
    }

    const isFrozen = this.#idle !== null && now - this.#idle.since >= FROZEN_AFTER_MS
    const hasMissedFailure = unreachableMachines.some((name) => !this.#knownUnreachable?.includes(name))
    const isOverdue = now - this.#unresponsiveSince >= HUNG_AFTER_MS
    if (isFrozen && (hasMissedFailure || isOverdue)) return 'frozen'
    return isOverdue ? 'hung' : null
  }
}
