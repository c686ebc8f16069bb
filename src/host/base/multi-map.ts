/** Implements a map that holds a set of values for each key, in insertion order. */

export class MultiMap<Value> {
  readonly #groups = new Map<string, Set<Value>>()

  get(key: string): ReadonlySet<Value> {
    return this.#groups.get(key) ?? new Set()
  }

  add(key: string, value: Value): void {
    this.#groups.set(key, (this.#groups.get(key) ?? new Set<Value>()).add(value))
  }

  delete(key: string, value: Value): void {
    const group = this.#groups.get(key)
    if (group?.delete(value) && group.size === 0) this.#groups.delete(key)
  }

  /** Returns the values of the key that has the most values. */
  largest(): ReadonlySet<Value> {
    return this.#groups
      .values()
      .reduce(
        (largestGroup, group) => (group.size > largestGroup.size ? group : largestGroup),
        new Set<Value>(),
      )
  }
}
