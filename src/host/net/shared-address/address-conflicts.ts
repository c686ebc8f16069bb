/** Finds other machines that use the shared address: before this server takes it, and while it holds it. */
import type { HostProblem } from '../../../core/base/problem.ts'
import type { HeldAddress } from './held-address.ts'
import { answererOf, isRefused, rivalOf } from './network-interface.ts'
import { contested, taken } from './problems.ts'

/** How long a machine outside the cluster gets to give the address up. */
const STRANGER_MS = 30_000

/** A machine outside the cluster that has the address. */
interface Stranger {
  /** Until then this machine does not try to take the address. */
  readonly freeUntil: number
  /** Until then the problem is reported. The next try renews it. */
  readonly until: number
  readonly problems: readonly HostProblem[]
}

const NOBODY: Stranger = { freeUntil: 0, until: 0, problems: [] }

export class AddressConflicts {
  #stranger = NOBODY
  #contest: readonly HostProblem[] = []

  /** This server leaves the address to a stranger for now. */
  get isKeptFree(): boolean {
    return performance.now() < this.#stranger.freeUntil
  }

  get strangerProblems(): readonly HostProblem[] {
    return performance.now() < this.#stranger.until ? this.#stranger.problems : []
  }

  /** Another machine has the address as well as this one. */
  get rivalProblems(): readonly HostProblem[] {
    return this.#contest
  }

  /** Asks the LAN who has the address, and keeps it free for whoever answers. */
  async isTaken(address: string, card: string): Promise<boolean> {
    const mac = await answererOf(address, card)
    if (mac !== null) this.#keepFree(address, mac)
    return mac !== null
  }

  /** @returns `refused` if the kernel found the address to be a duplicate, `moved` if the answer is outdated */
  async lookForRival(held: HeldAddress): Promise<'held' | 'refused' | 'moved'> {
    const mine = held.placed
    if (mine === null) return 'moved'
    const { address, card } = mine
    const [isNotOurs, rival] = [await isRefused(address, card), await rivalOf(address, card)]
    if (held.placed !== mine) return 'moved'
    if (isNotOurs) this.#keepFree(address, null)
    this.#contest = rival === null ? [] : [contested(address, rival)]
    return isNotOurs ? 'refused' : 'held'
  }

  forgetStranger(): void {
    this.#stranger = NOBODY
  }

  forgetRival(): void {
    this.#contest = []
  }

  #keepFree(address: string, mac: string | null): void {
    const now = performance.now()
    const until = now + 2 * STRANGER_MS
    this.#stranger = { freeUntil: now + STRANGER_MS, until, problems: [taken(address, mac)] }
  }
}
