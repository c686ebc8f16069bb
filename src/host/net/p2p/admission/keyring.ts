/** Holds the private network's pre-shared keys: the current key, and old keys for members that missed a rotation. */
import { setBounded } from '../../../../core/base/bounded-map.ts'

const TRACKED_ENTRIES_MAX = 4_096

/** Identifies a connection by its `timeline` object, which the raw connection and libp2p's wrapper share. */
interface HasTimeline {
  readonly timeline: object
}

export class Keyring {
  #keys: readonly [Uint8Array, ...Uint8Array[]]
  /** Whether the token was rotated and this machine has not yet received the new key. */
  #isOutdated = false
  readonly #keyByConnection = new WeakMap<object, Uint8Array>()
  readonly #foreignConnections = new WeakSet<object>()
  readonly #sentNonces = new Set<string>()
  readonly #selfConnections = new WeakSet<object>()
  /** For each address, the index of the key that was last used to dial it, and whether that dial succeeded. */
  readonly #lastDials = new Map<string, { readonly index: number; hasSucceeded: boolean }>()

  constructor(key: Uint8Array) {
    this.#keys = [key]
  }

  get keys(): readonly [Uint8Array, ...Uint8Array[]] {
    return this.#keys
  }

  markOutdated(): void {
    this.#isOutdated = true
  }

  /** Makes this key the current one. The previous keys are kept as old keys. */
  renew(key: Uint8Array): void {
    const isSame = (otherKey: Uint8Array): boolean => Buffer.compare(otherKey, key) === 0
    this.#isOutdated = false
    this.#keys = [key, ...this.#keys.filter((otherKey) => !isSame(otherKey))]
    this.#lastDials.clear()
  }

  /**
   * Chooses the pre-shared key for a dial. After a failed dial it picks the next key, because the peer may have missed
   * a token rotation.
   */
  chooseKeyForDial(address: string): Uint8Array {
    const lastDial = this.#lastDials.get(address)
    const index =
      lastDial === undefined ? 0 : (lastDial.index + (lastDial.hasSucceeded ? 0 : 1)) % this.#keys.length
    setBounded(this.#lastDials, address, { index, hasSucceeded: false }, TRACKED_ENTRIES_MAX)
    return this.#keys[index] ?? this.#keys[0]
  }

  recordDialSuccess(address: string): void {
    const lastDial = this.#lastDials.get(address)
    if (lastDial !== undefined) lastDial.hasSucceeded = true
  }

  /** Records a handshake nonce that we sent. If the same nonce is later received, this process has dialled itself. */
  recordSentNonce(nonce: Uint8Array): void {
    this.#sentNonces.add(Buffer.from(nonce).toString('base64'))
    const [oldest] = this.#sentNonces
    if (this.#sentNonces.size > TRACKED_ENTRIES_MAX && oldest !== undefined) this.#sentNonces.delete(oldest)
  }

  recordReceivedNonce({ timeline }: HasTimeline, nonce: Uint8Array): void {
    if (this.#sentNonces.has(Buffer.from(nonce).toString('base64'))) this.#selfConnections.add(timeline)
  }

  isSelfConnection({ timeline }: HasTimeline): boolean {
    return this.#selfConnections.has(timeline)
  }

  recordConnectionKey({ timeline }: HasTimeline, key: Uint8Array): void {
    this.#keyByConnection.set(timeline, key)
  }

  recordForeignKey({ timeline }: HasTimeline): void {
    this.#foreignConnections.add(timeline)
  }

  /** Whether the peer has sent data that none of the keys decrypts. */
  usesForeignKey({ timeline }: HasTimeline): boolean {
    return this.#foreignConnections.has(timeline)
  }

  usesNewestKey({ timeline }: HasTimeline): boolean {
    const key = this.#keyByConnection.get(timeline)
    return key !== undefined && Buffer.compare(key, this.#keys[0]) === 0
  }

  /** Whether the connection uses an old key. If this machine lacks the newest token, all of its keys are old. */
  usesFormerKey(connection: HasTimeline): boolean {
    return (
      this.#keyByConnection.has(connection.timeline) && (this.#isOutdated || !this.usesNewestKey(connection))
    )
  }
}
