/** Provides an in-memory datastore that evicts its oldest entries, because remote peers can write to it. */
import { MemoryDatastore } from 'datastore-core/memory'
import type { BoundedKeys, DatastoreKey } from './bounded-keys.ts'

export abstract class BoundedStore extends MemoryDatastore {
  protected abstract accepts(keyText: string, value: Uint8Array): boolean
  protected abstract keySetFor(keyText: string): BoundedKeys | null

  override put(key: DatastoreKey, value: Uint8Array): DatastoreKey {
    const keyText = key.toString()
    if (!this.accepts(keyText, value)) return key

    const evictedKey = this.keySetFor(keyText)?.add(keyText, key)
    if (evictedKey !== undefined) super.delete(evictedKey)
    super.put(key, value)
    return key
  }

  override delete(key: DatastoreKey): void {
    const keyText = key.toString()
    this.keySetFor(keyText)?.remove(keyText)
    super.delete(key)
  }
}
