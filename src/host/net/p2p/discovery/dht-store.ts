/** Provides libp2p's store for peers and DHT records. It is bounded, as any peer or LAN host can add entries. */
import type { PeerId } from '@libp2p/interface'
import { base32 } from 'multiformats/bases/base32'
import { BoundedKeys, PEER_BYTES_MAX } from './bounded-keys.ts'
import { BoundedStore } from './bounded-store.ts'

/** The limit on DHT records. Each cluster has one record of at most 64 KiB, so normally only one is stored. */
export const RECORDS_MAX = 64
/** The limit on peer entries, of about 1 KiB each. It is several times the largest supported network. */
export const PEERS_MAX = 4_096

const RECORDS = '/dht/record/'
const PROVIDERS = '/dht/provider/'
const PEERS = '/peers/'
const OURS = '/muster/'

export class DhtStore extends BoundedStore {
  readonly #records = new BoundedKeys(RECORDS_MAX)
  readonly #peers = new BoundedKeys(PEERS_MAX)

  keep(key: string): void {
    this.#records.keep(`${RECORDS}${base32.baseEncode(new TextEncoder().encode(key))}`)
  }

  keepPeer(peer: PeerId): void {
    this.#peers.keep(`${PEERS}${peer.toCID().toString(base32)}`)
  }

  protected override takes(text: string, value: Uint8Array): boolean {
    if (text.startsWith(PROVIDERS) || (text.startsWith(RECORDS) && !isOurs(text))) return false
    const isTooLarge = text.startsWith(PEERS) && value.length > PEER_BYTES_MAX
    return !isTooLarge || this.#peers.isKept(text)
  }

  protected override roomOf(text: string): BoundedKeys | null {
    return text.startsWith(RECORDS) ? this.#records : text.startsWith(PEERS) ? this.#peers : null
  }
}

function isOurs(text: string): boolean {
  try {
    return new TextDecoder().decode(base32.baseDecode(text.slice(RECORDS.length))).startsWith(OURS)
  } catch {
    return false
  }
}
