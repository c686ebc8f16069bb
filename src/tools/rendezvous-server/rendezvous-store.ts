/**
 * Stores machines' addresses in the rendezvous server's memory. The store is bounded because anyone can write to it.
 * When it is full the oldest entries are evicted, and active machines republish theirs within an hour.
 */
import { peerIdFromString } from '@libp2p/peer-id'
import type { MemoryDatastore } from 'datastore-core/memory'
import { base32 } from 'multiformats/bases/base32'
import { BoundedKeys, type DatastoreKey, PEER_BYTES_MAX } from '../../host/net/p2p/discovery/bounded-keys.ts'
import { BoundedStore } from '../../host/net/p2p/discovery/bounded-store.ts'

/** The maximum number of entries. Each takes about 1 KiB, including the machine's addresses. */
export const ENTRIES_MAX = 10_000
/** The maximum number of provider records in the answer to one query. */
export const ANSWERS_MAX = 100

const RECORD_KEY_PREFIX = '/dht/record/'
const PROVIDER_KEY_PREFIX = '/dht/provider/'
const PEER_KEY_PREFIX = '/peers/'

type Query = Parameters<MemoryDatastore['_all']>[0]
interface Pair {
  readonly key: DatastoreKey
  readonly value: Uint8Array
}

export class RendezvousStore extends BoundedStore {
  readonly #providers = new BoundedKeys(ENTRIES_MAX)
  readonly #peers = new BoundedKeys(ENTRIES_MAX)

  protected override accepts(keyText: string, value: Uint8Array): boolean {
    return (
      !keyText.startsWith(RECORD_KEY_PREFIX) &&
      !(keyText.startsWith(PEER_KEY_PREFIX) && value.length > PEER_BYTES_MAX)
    )
  }

  /**
   * Lists the stored DHT records. A provider record is skipped if its peer's addresses have been evicted from the
   * store, because the DHT fails to answer a query that includes an unknown peer.
   */
  override async *_all(query: Query): AsyncGenerator<Pair> {
    const { prefix = '' } = query
    if (!prefix.startsWith(PROVIDER_KEY_PREFIX)) return yield* super._all(query)

    const keysWithKnownPeer = this.#providers
      .withPrefix(`${prefix}/`)
      .filter((key) => this.#peers.has(toPeerKey(key)))
    for (const key of keysWithKnownPeer.slice(-ANSWERS_MAX)) yield { key, value: await super.get(key) }
  }

  protected override keySetFor(keyText: string): BoundedKeys | null {
    if (keyText.startsWith(PROVIDER_KEY_PREFIX)) return this.#providers
    return keyText.startsWith(PEER_KEY_PREFIX) ? this.#peers : null
  }
}

const toPeerKey = (entry: DatastoreKey): string =>
  `${PEER_KEY_PREFIX}${peerIdFromString(entry.toString().split('/').at(-1) ?? '')
    .toCID()
    .toString(base32)}`
