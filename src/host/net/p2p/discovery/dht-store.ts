/**
 * libp2p's in-memory store for peers and the DHT, bounded, as any token holder or machine on the LAN can fill
 * it.
 */
import type { PeerId } from '@libp2p/interface'
import { base32 } from 'multiformats/bases/base32'
import { BoundedKeys, PEER_BYTES_MAX } from './bounded-keys.ts'
import { BoundedStore } from './bounded-store.ts'

/** At most 64 KiB each, one per cluster; normally there is one. */
export const RECORDS_MAX = 64
/** About 1 KiB each, for several times the largest network. */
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
