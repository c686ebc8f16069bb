/** Holds the private network's pre-shared keys: the current key, and old keys for members that missed a rotation. */
import { setBounded } from '../../../../core/base/bounded-map.ts'

const KNOWN_MAX = 4_096

/** Identifies a connection by its `timeline` object, which the raw connection and libp2p's wrapper share. */
interface HasTimeline {
  readonly timeline: object
}

export class Keyring {
  #keys: readonly [Uint8Array, ...Uint8Array[]]
  /** Whether the token was rotated and this machine has not yet received the new key. */
  #isOutdated = false
  readonly #keyOf = new WeakMap<object, Uint8Array>()
  readonly #sent = new Set<string>()
  readonly #toItself = new WeakSet<object>()
  /** The pre-shared key that was last used to dial each address, and whether it worked. */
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

  /**
   * Chooses the pre-shared key for a dial. After a failed dial it picks the next key, because the peer may have missed
   * a token rotation.
   */
  forDial(address: string): Uint8Array {
    const last = this.#dialled.get(address)
    const index = last === undefined ? 0 : (last.index + (last.hasWorked ? 0 : 1)) % this.#keys.length
    setBounded(this.#dialled, address, { index, hasWorked: false }, KNOWN_MAX)
    return this.#keys[index] ?? this.#keys[0]
  }

  hasWorked(address: string): void {
    const last = this.#dialled.get(address)
    if (last !== undefined) last.hasWorked = true
  }

  /** Records a handshake nonce that we sent. If the same nonce is later received, this process has dialled itself. */
  sends(nonce: Uint8Array): void {
    this.#sent.add(Buffer.from(nonce).toString('base64'))
    const [oldest] = this.#sent
    if (this.#sent.size > KNOWN_MAX && oldest !== undefined) this.#sent.delete(oldest)
  }

  receives({ timeline }: HasTimeline, nonce: Uint8Array): void {
    if (this.#sent.has(Buffer.from(nonce).toString('base64'))) this.#toItself.add(timeline)
  }

  isToItself({ timeline }: HasTimeline): boolean {
    return this.#toItself.has(timeline)
  }

  note({ timeline }: HasTimeline, key: Uint8Array): void {
    this.#keyOf.set(timeline, key)
  }

  isNewest({ timeline }: HasTimeline): boolean {
    const key = this.#keyOf.get(timeline)
    return key !== undefined && Buffer.compare(key, this.#keys[0]) === 0
  }

  isFormer(connection: HasTimeline): boolean {
    return this.#keyOf.has(connection.timeline) && (this.#isOutdated || !this.isNewest(connection))
  }
}
