/** Tracks a bounded set of datastore keys, and evicts the oldest when the set is full. */
import type { MemoryDatastore } from 'datastore-core/memory'

export type DatastoreKey = Parameters<MemoryDatastore['put']>[0]

/** The size limit of a libp2p peer store entry. It is needed because a remote peer can send 4 MiB of addresses. */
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

  /** Returns the keys that start with the prefix, oldest first. */
  below(prefix: string): DatastoreKey[] {
    const found: DatastoreKey[] = []
    for (const [text, key] of this.#keys) if (text.startsWith(prefix)) found.push(key)
    return found
  }
}
