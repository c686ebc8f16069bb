/** Datastore keys, of which the oldest are evicted. */
import type { MemoryDatastore } from 'datastore-core/memory'

export type DatastoreKey = Parameters<MemoryDatastore['put']>[0]

/** libp2p stores less than 1 KiB, but others name the peer's addresses, up to 4 MiB of them. */
export const PEER_BYTES_MAX = 4 * 1024

export class BoundedKeys {
  readonly #max: number
  readonly #keys = new Map<string, DatastoreKey>()
  readonly #kept = new Set<string>()

  constructor(max: number) {
    this.#max = max
  }

  keep(text: string): void {
    this.#kept.add(text)
  }

  isKept(text: string): boolean {
    return this.#kept.has(text)
  }

  add(text: string, key: DatastoreKey): DatastoreKey | undefined {
    this.#keys.delete(text)
    this.#keys.set(text, key)
    if (this.#keys.size <= this.#max) return undefined
    for (const [other, oldest] of this.#keys) {
      if (this.#kept.has(other)) continue
      this.#keys.delete(other)
      return oldest
    }
    return undefined
  }

  remove(text: string): void {
    this.#keys.delete(text)
  }

  has(text: string): boolean {
    return this.#keys.has(text)
  }

  /** Oldest first. */
  below(prefix: string): DatastoreKey[] {
    const found: DatastoreKey[] = []
    for (const [text, key] of this.#keys) if (text.startsWith(prefix)) found.push(key)
    return found
  }
}
