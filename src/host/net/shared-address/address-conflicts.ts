/** Detects other machines that use the cluster's virtual IP, both before and after this server assigns it to itself. */
import type { HostProblem } from '../../../core/base/problem.ts'
import type { HeldAddress } from './held-address.ts'
import { findDuplicateMac, hasFailedDad, resolveMacAddress } from './network-interface.ts'
import { addressContestedProblem, addressTakenProblem } from './problems.ts'

/** How long to wait before trying again when a machine outside the cluster uses the cluster's virtual IP. */
const BACKOFF_MS = 30_000

/** A conflict with a machine outside the cluster that uses the cluster's virtual IP. */
interface Conflict {
  /** This server does not assign the virtual IP to itself before this time, to avoid a duplicate address. */
  readonly backoffUntil: number
  /** The time until which the IP address conflict is reported. Each new detection extends this time. */
  readonly reportedUntil: number
  readonly problems: readonly HostProblem[]
}

const NO_CONFLICT: Conflict = { backoffUntil: 0, reportedUntil: 0, problems: [] }

export class AddressConflicts {
  #conflict = NO_CONFLICT
  #duplicateProblems: readonly HostProblem[] = []

  /** Whether this server is backing off because a machine outside the cluster uses the virtual IP. */
  get isBackingOff(): boolean {
    return performance.now() < this.#conflict.backoffUntil
  }

  get takenProblems(): readonly HostProblem[] {
    return performance.now() < this.#conflict.reportedUntil ? this.#conflict.problems : []
  }

  /** The problems to report while both this server and another machine use the virtual IP. */
  get duplicateProblems(): readonly HostProblem[] {
    return this.#duplicateProblems
  }

  /** Probes the LAN for the virtual IP, and starts backing off if another machine answers. */
  async isTaken(address: string, nic: string): Promise<boolean> {
    const mac = await resolveMacAddress(address, nic)
    if (mac !== null) this.#backOff(address, mac)
    return mac !== null
  }

  /**
   * Checks whether another machine uses the virtual IP. Returns `refused` if the kernel's duplicate address detection
   * failed, or `moved` if this server has released the address in the meantime.
   */
  async checkForDuplicate(heldAddress: HeldAddress): Promise<'held' | 'refused' | 'moved'> {
    const assigned = heldAddress.assigned
    if (assigned === null) return 'moved'

    const { address, card: nic } = assigned
    const hasDadFailed = await hasFailedDad(address, nic)
    const duplicateMac = await findDuplicateMac(address, nic)
    if (heldAddress.assigned !== assigned) return 'moved'

    if (hasDadFailed) this.#backOff(address, null)
    this.#duplicateProblems = duplicateMac === null ? [] : [addressContestedProblem(address, duplicateMac)]
    return hasDadFailed ? 'refused' : 'held'
  }

  clearTaken(): void {
    this.#conflict = NO_CONFLICT
  }

  clearDuplicate(): void {
    this.#duplicateProblems = []
  }

  #backOff(address: string, mac: string | null): void {
    const now = performance.now()
    const reportedUntil = now + 2 * BACKOFF_MS
    this.#conflict = {
      backoffUntil: now + BACKOFF_MS,
      reportedUntil,
      problems: [addressTakenProblem(address, mac)],
    }
  }
}
