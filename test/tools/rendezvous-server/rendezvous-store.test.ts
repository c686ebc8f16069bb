import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { describe, expect, it } from 'vitest'
import { type DatastoreKey, PEER_BYTES_MAX } from '../../../src/host/net/p2p/discovery/bounded-keys.ts'
import {
  ANSWERS_MAX,
  ENTRIES_MAX,
  RendezvousStore,
} from '../../../src/tools/rendezvous-server/rendezvous-store.ts'

describe('the rendezvous server’s store', () => {
  const key = (text: string): DatastoreKey => ({ toString: () => text }) as DatastoreKey
  const value = new Uint8Array(1)

  const entriesOf = async (store: RendezvousStore, place: string): Promise<string[]> => {
    const found: string[] = []
    for await (const entry of store.query({ prefix: `/dht/provider/${place}` })) found.push(String(entry.key))
    return found
  }

  it('keeps a bounded number of libp2p DHT provider records, and discards DHT value records', () => {
    const store = new RendezvousStore()
    store.put(key('/dht/record/abc'), value)
    expect(store.has(key('/dht/record/abc'))).toBe(false)
    const entries = Array.from({ length: ENTRIES_MAX + 3 }, (_, i) => key(`/dht/provider/place/${i}`))
    for (const entry of entries) store.put(entry, value)
    expect(entries.filter((entry) => !store.has(entry))).toEqual(entries.slice(0, 3))
  })

  it('discards a machine’s peer record if the record exceeds the size limit', () => {
    const [store, peer] = [new RendezvousStore(), key('/peers/one')]
    store.put(peer, new Uint8Array(PEER_BYTES_MAX + 1))
    expect(store.has(peer)).toBe(false)
    store.put(peer, new Uint8Array(PEER_BYTES_MAX))
    expect(store.has(peer)).toBe(true)
  })

  it('answers a DHT lookup with the most recently announced machines, and omits machines that have no stored addresses', async () => {
    const store = new RendezvousStore()
    const ids = await Promise.all(
      Array.from({ length: ANSWERS_MAX + 2 }, async () =>
        peerIdFromPrivateKey(await generateKeyPair('Ed25519')),
      ),
    )
    const entries = ids.map((id) => `/dht/provider/place/${id}`)
    for (const [i, id] of ids.entries()) {
      store.put(key(entries[i] ?? ''), value)
      if (i > 0) store.put(key(`/peers/${id.toCID()}`), value)
    }
    store.put(key(`/dht/provider/place2/${ids[1]}`), value)
    expect(await entriesOf(store, 'place')).toEqual(entries.slice(2))
    expect(await entriesOf(store, 'place2')).toEqual([`/dht/provider/place2/${ids[1]}`])
    store.delete(key(`/peers/${ids[5]?.toCID()}`))
    expect(await entriesOf(store, 'place')).toEqual(entries.filter((_, i) => i > 0 && i !== 5))
  })
})
