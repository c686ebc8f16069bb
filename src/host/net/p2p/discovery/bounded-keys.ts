/** Tracks a bounded set of datastore keys, and evicts the oldest when the set is full. */
import type { MemoryDatastore } from 'datastore-core/memory'

export type DatastoreKey = Parameters<MemoryDatastore['put']>[0]

/** The size limit of a libp2p peer store entry. It is needed because a remote peer can send 4 MiB of addresses. */
export const PEER_BYTES_MAX = 4 * 1024

export class BoundedKeys {
  readonly #capacity: number
  readonly #keys = new Map<string, DatastoreKey>()
  readonly #pinned = new Set<string>()

  constructor(capacity: number) {
    this.#capacity = capacity
  }

  pin(keyText: string): void {
    this.#pinned.add(keyText)
  }

  isPinned(keyText: string): boolean {
    return this.#pinned.has(keyText)
  }

  /** Adds or refreshes a key. Returns the key that was evicted to make space, if any. */
  add(keyText: string, key: DatastoreKey): DatastoreKey | undefined {
    this.#keys.delete(keyText)
    this.#keys.set(keyText, key)
    if (this.#keys.size <= this.#capacity) return undefined

    for (const [oldestText, oldestKey] of this.#keys) {
      if (this.#pinned.has(oldestText)) continue
      this.#keys.delete(oldestText)
      return oldestKey
    }
    return undefined
  }

  remove(keyText: string): void {
    this.#keys.delete(keyText)
  }

  has(keyText: string): boolean {
    return this.#keys.has(keyText)
  }

  /** Returns the keys that start with the prefix, oldest first. */
  withPrefix(prefix: string): DatastoreKey[] {
    const matchingKeys: DatastoreKey[] = []
    for (const [keyText, key] of this.#keys) if (keyText.startsWith(prefix)) matchingKeys.push(key)
    return matchingKeys
  }
}
