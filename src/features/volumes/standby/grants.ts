/** The standby's side of the lease (rule 40 of docs/protocol.md): it grants leases until it takes the volumes over. */

import type { Clock } from '../../../host/base/clock.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import { type Grant, judgeTakeover, type Pairing, pathsOf, type Takeover } from '../core/pairing.ts'
import type { Renewal } from './calls.ts'
import type { StoredList } from './stored-list.ts'

export class Grants {
  readonly #store: StoredList<Grant>
  readonly #clock: Clock
  readonly #startedAt: number
  readonly #grantedAt = new Map<string, number>()
  /** Each decision waits until the previous one is on disk. */
  readonly #decisions = new SerialQueue()
  #grants: readonly Grant[]
  /** False after a failed write, which may have changed the file nevertheless. */
  #isStored = true

  constructor(store: StoredList<Grant>, clock: Clock) {
    this.#store = store
    this.#clock = clock
    this.#startedAt = clock.monotonic()
    this.#grants = store.initial
  }

  pairings(): Pairing[] {
    return this.#grants.map(({ pairing }) => pairing)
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
      this.#grantedAt.delete(id)
    })
  }

  renew({ id, isCurrent }: Renewal, from: string): Promise<boolean> {
    return this.#decisions.run(async () => {
      const grant = this.#find(id)
      if (grant === undefined || grant.isTaken || grant.pairing.primary.id !== from) return false

      if (grant.isCurrent !== isCurrent || !this.#isStored) await this.#replace({ ...grant, isCurrent })
      this.#grantedAt.set(id, this.#clock.monotonic())
      return true
    })
  }

  takeOver(id: string): Promise<Takeover> {
    return this.#decisions.run(async () => {
      const grant = this.#find(id)
      if (grant === undefined) return 'outdated'

      const now = this.#clock.monotonic()
      const grantedAt = this.#grantedAt.get(id)
      const takeover = judgeTakeover(grant, {
        sinceGrantMs: grantedAt === undefined ? null : now - grantedAt,
        sinceStartMs: now - this.#startedAt,
      })
      if (takeover === 'taken' && !grant.isTaken) await this.#replace({ ...grant, isTaken: true })
      return takeover
    })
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
