/** Provides an in-memory datastore that evicts its oldest entries, because remote peers can write to it. */
import { MemoryDatastore } from 'datastore-core/memory'
import type { BoundedKeys, DatastoreKey } from './bounded-keys.ts'

export abstract class BoundedStore extends MemoryDatastore {
  protected abstract takes(text: string, value: Uint8Array): boolean
  protected abstract roomOf(text: string): BoundedKeys | null

  override put(key: DatastoreKey, value: Uint8Array): DatastoreKey {
    const text = key.toString()
    if (!this.takes(text, value)) return key
    const dropped = this.roomOf(text)?.add(text, key)
    if (dropped !== undefined) super.delete(dropped)
    super.put(key, value)
    return key
  }

  override delete(key: DatastoreKey): void {
    const text = key.toString()
    this.roomOf(text)?.remove(text)
    super.delete(key)
  }
}
