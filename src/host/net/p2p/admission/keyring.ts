/** The private network's keys: the current one, and former ones for members that missed a rotation. */

const KNOWN_MAX = 4_096

/** Shared by a raw connection and libp2p's wrapper. */
interface Timed {
  readonly timeline: object
}

export class Keyring {
  #keys: readonly [Uint8Array, ...Uint8Array[]]
  /** Even the newest key here is a former one. */
  #isOutdated = false
  readonly #of = new WeakMap<object, Uint8Array>()
  readonly #sent = new Set<string>()
  readonly #toItself = new WeakSet<object>()
  /** By address: the last dial's key. */
  readonly #dialled = new Map<string, { readonly index: number; hasWorked: boolean }>()

  constructor(key: Uint8Array) {
    this.#keys = [key]
  }

  get keys(): readonly [Uint8Array, ...Uint8Array[]] {
    return this.#keys
  }

  outdate(): void {
    this.#isOutdated = true
  }

  renew(key: Uint8Array): void {
    const isSame = (other: Uint8Array): boolean => Buffer.compare(other, key) === 0
    this.#isOutdated = false
    this.#keys = [key, ...this.#keys.filter((other) => !isSame(other))]
    this.#dialled.clear()
  }

  /** After a failure, the next key: that machine may have missed a rotation. */
  forDial(address: string): Uint8Array {
    const last = this.#dialled.get(address)
    const index = last === undefined ? 0 : (last.index + (last.hasWorked ? 0 : 1)) % this.#keys.length
    this.#dialled.delete(address)
    this.#dialled.set(address, { index, hasWorked: false })
    const [oldest] = this.#dialled.keys()
    if (this.#dialled.size > KNOWN_MAX && oldest !== undefined) this.#dialled.delete(oldest)
    return this.#keys[index] ?? this.#keys[0]
  }

  hasWorked(address: string): void {
    const last = this.#dialled.get(address)
    if (last !== undefined) last.hasWorked = true
  }

  /** If the nonce comes back, the connection leads to this process. */
  sends(nonce: Uint8Array): void {
    this.#sent.add(Buffer.from(nonce).toString('base64'))
    const [oldest] = this.#sent
    if (this.#sent.size > KNOWN_MAX && oldest !== undefined) this.#sent.delete(oldest)
  }

  receives({ timeline }: Timed, nonce: Uint8Array): void {
    if (this.#sent.has(Buffer.from(nonce).toString('base64'))) this.#toItself.add(timeline)
  }

  isToItself({ timeline }: Timed): boolean {
    return this.#toItself.has(timeline)
  }

  note({ timeline }: Timed, key: Uint8Array): void {
    this.#of.set(timeline, key)
  }

  isNewest({ timeline }: Timed): boolean {
    const key = this.#of.get(timeline)
    return key !== undefined && Buffer.compare(key, this.#keys[0]) === 0
  }

  isFormer(connection: Timed): boolean {
    return this.#of.has(connection.timeline) && (this.#isOutdated || !this.isNewest(connection))
  }
}
