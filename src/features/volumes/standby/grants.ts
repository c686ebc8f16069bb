/** The standby's side of the lease (rule 40 of docs/protocol.md): it grants leases until it takes the volumes over. */

import type { WriteSpan } from '../../../core/base/write-span.ts'
import type { Clock } from '../../../host/base/clock.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import {
  END_AFTER_MS,
  type Grant,
  type GrantAge,
  judgeRevocation,
  judgeTakeover,
  lostWritesAfter,
  type Pairing,
  pathsOf,
  type Renewal,
  type Revocation,
  type Takeover,
} from '../core/pairing.ts'
import type { StoredList } from './stored-list.ts'

export class Grants {
  readonly #store: StoredList<Grant>
  readonly #clock: Clock
  readonly #startedAt: number
  /** The last renewal that was granted for each pairing, and its monotonic time. */
  readonly #granted = new Map<string, { readonly renewal: Renewal; readonly at: number }>()
  /** Each decision waits until the previous one is on disk. */
  readonly #decisions = new SerialQueue()
  #grants: readonly Grant[]
  /** False after a failed write, which may have changed the file nevertheless. */
  #isStored = true
  #isShuttingDown = false

  constructor(store: StoredList<Grant>, clock: Clock) {
    this.#store = store
    this.#clock = clock
    this.#startedAt = clock.monotonic()
    this.#grants = store.initial
  }

  pairings(): Pairing[] {
    return this.#grants.map(({ pairing }) => pairing)
  }

  ofPath(path: string): Grant | null {
    return this.#grants.find(({ pairing }) => pathsOf(pairing).includes(path)) ?? null
  }

  /** Returns the paths that the machine `from` may update for a pairing, or null. */
  acceptedPaths(id: string, from: string): string[] | null {
    const grant = this.#find(id)
    return grant?.pairing.primary.id === from && !grant.isTaken ? pathsOf(grant.pairing) : null
  }

  add(pairing: Pairing): Promise<void> {
    return this.#decisions.run(async () => {
      if (this.#find(pairing.id) !== undefined) return
      await this.#save([...this.#grants, { pairing, isCurrent: false, isTaken: pairing.move === 'failover' }])
    })
  }

  remove(id: string): Promise<void> {
    return this.#decisions.run(async () => {
      await this.#save(this.#grants.filter(({ pairing }) => pairing.id !== id))
      this.#granted.delete(id)
    })
  }

  renew(renewal: Renewal, from: string): Promise<boolean> {
    const { id, isCurrent, hasFence = isCurrent, isFinal = false } = renewal
    return this.#decisions.run(async () => {
      if (this.#isShuttingDown && isCurrent && !isFinal) return false

      const grant = this.#find(id)
      if (grant === undefined || grant.isTaken || grant.pairing.primary.id !== from) return false

      const isSame = grant.isCurrent === isCurrent && grant.hasFence === hasFence && grant.isFinal === isFinal
      if (!isSame || !this.#isStored) await this.#replace({ ...grant, isCurrent, hasFence, isFinal })
      this.#granted.set(id, { renewal, at: this.#clock.monotonic() })
      return true
    })
  }

  /**
   * Stores that the copies of running primaries are outdated, because this machine is shutting down. If the whole site is
   * powered off, a primary's last writes no longer arrive, so its app must wait for it.
   */
  prepareShutdown(): Promise<void> {
    this.#isShuttingDown = true
    return this.#decisions.run(async () => {
      for (const grant of this.#grants.filter(({ isCurrent, isFinal }) => isCurrent && !isFinal)) {
        const { sinceGrantMs } = this.#ageOf(grant.pairing.id)
        if (sinceGrantMs !== null && sinceGrantMs < END_AFTER_MS)
          await this.#replace({ ...grant, isCurrent: false })
      }
    })
  }

  takeOver(id: string): Promise<Takeover> {
    return this.#decisions.run(async () => {
      const grant = this.#find(id)
      if (grant === undefined) return 'outdated'

      const takeover = judgeTakeover(grant, this.#ageOf(id))
      if (takeover === 'taken') await this.#promise(grant)
      return takeover
    })
  }

  /** Promises to grant no more leases, if the last one has ended. A dry run only says whether that is possible. */
  revoke(id: string, isDryRun: boolean): Promise<Revocation> {
    return this.#decisions.run(async () => {
      const grant = this.#find(id)
      if (grant === undefined) return 'unfenced'

      const revocation = judgeRevocation(grant, this.#ageOf(id))
      if (revocation === 'revoked' && !isDryRun) await this.#promise(grant)
      return revocation
    })
  }

  /** Returns the writes that the copy of a takeover may lack, or null if that is unknown. */
  lostWrites(id: string): WriteSpan | null {
    return this.#find(id)?.lostWrites ?? null
  }

  async #promise(grant: Grant): Promise<void> {
    if (grant.isTaken) return

    const { id } = grant.pairing
    const { isCurrent, isFinal } = grant
    // A standby that has restarted no longer knows the age of the copy, which a final renewal makes irrelevant.
    const renewal = this.#granted.get(id)?.renewal ?? (isFinal ? { id, isCurrent, isFinal } : null)
    const { sinceGrantMs, sinceStartMs } = this.#ageOf(id)
    const grantedAt = this.#clock.now() - (sinceGrantMs ?? sinceStartMs)
    const lostWrites = renewal !== null && isCurrent ? lostWritesAfter(renewal, grantedAt) : undefined
    await this.#replace({ ...grant, isTaken: true, lostWrites })
  }

  #ageOf(id: string): GrantAge {
    const now = this.#clock.monotonic()
    const granted = this.#granted.get(id)
    return {
      sinceGrantMs: granted === undefined ? null : now - granted.at,
      sinceStartMs: now - this.#startedAt,
    }
  }

  #find(id: string): Grant | undefined {
    return this.#grants.find(({ pairing }) => pairing.id === id)
  }

  #replace(changed: Grant): Promise<void> {
    return this.#save(
      this.#grants.map((grant) => (grant.pairing.id === changed.pairing.id ? changed : grant)),
    )
  }

  async #save(grants: readonly Grant[]): Promise<void> {
    this.#isStored = false
    await this.#store.write(grants)
    this.#isStored = true
    this.#grants = grants
  }
}
