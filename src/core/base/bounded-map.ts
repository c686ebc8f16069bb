/** Sets a map entry, and evicts the least recently set entry if the map then exceeds `maxSize`. */

export function setBounded<Key, Value>(known: Map<Key, Value>, key: Key, value: Value, most: number): void {
  known.delete(key)
  known.set(key, value)
  const [oldest] = known.keys()
  if (known.size > most && oldest !== undefined) known.delete(oldest)
}
