/**
 * Records which writes were acknowledged. Each key has one writer, which writes 1, 2, 3, … and switches to a new key
 * after a failed write, so that a delayed request cannot overwrite a later value. A key's final value must be either
 * the last acknowledged value or the value of the failed write.
 */

interface Entry {
  acknowledged: number
  /** The pending or unanswered write; null if there is none. */
  open: number | null
}

export class Ledger {
  readonly #entries = new Map<string, Entry>()
  readonly #keys = new Map<string, number>()
  #acknowledged = 0
  #failed = 0
  #reads = 0
  readonly #staleReads: string[] = []

  next(client: string): { readonly key: string; readonly value: string } {
    const key = this.keyOf(client)
    const entry = this.#entries.get(key) ?? { acknowledged: 0, open: null }
    this.#entries.set(key, entry)
    entry.open = entry.acknowledged + 1
    return { key, value: String(entry.open) }
  }

  keyOf(client: string): string {
    return `nemesis/${client}/${this.#keys.get(client) ?? 1}`
  }

  acknowledged(client: string): void {
    const entry = this.#entries.get(this.keyOf(client))
    if (entry === undefined || entry.open === null) throw new Error(`${client} has not written`)
    entry.acknowledged = entry.open
    entry.open = null
    this.#acknowledged++
  }

  failed(client: string): void {
    this.#failed++
    this.#keys.set(client, (this.#keys.get(client) ?? 1) + 1)
  }

  /** Checks a read between writes. etcd reads are linearizable, so it must return the last acknowledged value. */
  read(client: string, value: string): void {
    this.#reads++
    const wanted = this.#entries.get(this.keyOf(client))?.acknowledged ?? 0
    if (value !== (wanted === 0 ? '' : String(wanted)))
      this.#staleReads.push(
        `${this.keyOf(client)}: read ${JSON.stringify(value)} after ${wanted} was acknowledged`,
      )
  }

  get counts(): { readonly acknowledged: number; readonly failed: number; readonly reads: number } {
    return { acknowledged: this.#acknowledged, failed: this.#failed, reads: this.#reads }
  }

  get staleReads(): readonly string[] {
    return this.#staleReads
  }

  /** Compares one member's data with the ledger, and returns the errors. */
  verify(content: ReadonlyMap<string, string>): string[] {
    const errors: string[] = []
    for (const [key, { acknowledged, open }] of this.#entries) {
      const right = new Set([acknowledged, ...(open === null ? [] : [open])])
      const value = content.get(key)
      if (!right.has(Number(value ?? 0)))
        errors.push(`${key} is ${value ?? 'not there'}, right is ${[...right].join(' or ')}`)
    }
    for (const key of content.keys()) if (!this.#entries.has(key)) errors.push(`${key}: nobody wrote that`)
    return errors
  }
}
