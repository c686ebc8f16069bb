/** Provides libp2p's store for peers and DHT records. It is bounded, as any peer or LAN host can add entries. */
import type { PeerId } from '@libp2p/interface'
import { base32 } from 'multiformats/bases/base32'
import { BoundedKeys, PEER_BYTES_MAX } from './bounded-keys.ts'
import { BoundedStore } from './bounded-store.ts'

/** The limit on DHT records. Each cluster has one record of at most 64 KiB, so normally only one is stored. */
export const RECORDS_MAX = 64
/** The limit on peer entries, of about 1 KiB each. It is several times the largest supported network. */
export const PEERS_MAX = 4_096

const RECORDS_PREFIX = '/dht/record/'
const PROVIDERS_PREFIX = '/dht/provider/'
const PEERS_PREFIX = '/peers/'
const MUSTER_KEY_PREFIX = '/muster/'

export class DhtStore extends BoundedStore {
  readonly #records = new BoundedKeys(RECORDS_MAX)
  readonly #peers = new BoundedKeys(PEERS_MAX)

  pinRecord(key: string): void {
    this.#records.pin(`${RECORDS_PREFIX}${base32.baseEncode(new TextEncoder().encode(key))}`)
  }

  pinPeer(peer: PeerId): void {
    this.#peers.pin(`${PEERS_PREFIX}${peer.toCID().toString(base32)}`)
  }

  protected override accepts(keyText: string, value: Uint8Array): boolean {
    if (
      keyText.startsWith(PROVIDERS_PREFIX) ||
      (keyText.startsWith(RECORDS_PREFIX) && !isMusterRecord(keyText))
    ) {
      return false
    }
    const isTooLarge = keyText.startsWith(PEERS_PREFIX) && value.length > PEER_BYTES_MAX
    return !isTooLarge || this.#peers.isPinned(keyText)
  }

  protected override keySetFor(keyText: string): BoundedKeys | null {
    if (keyText.startsWith(RECORDS_PREFIX)) return this.#records
    if (keyText.startsWith(PEERS_PREFIX)) return this.#peers
    return null
  }
}

function isMusterRecord(keyText: string): boolean {
  try {
    return new TextDecoder()
      .decode(base32.baseDecode(keyText.slice(RECORDS_PREFIX.length)))
      .startsWith(MUSTER_KEY_PREFIX)
  } catch {
    return false
  }
}
