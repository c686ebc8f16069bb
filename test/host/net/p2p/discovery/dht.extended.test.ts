import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import type { MemoryDatastore } from 'datastore-core/memory'
import { base32 } from 'multiformats/bases/base32'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { PEER_BYTES_MAX } from '../../../../../src/host/net/p2p/discovery/bounded-keys.ts'
import type { RecordRules } from '../../../../../src/host/net/p2p/discovery/dht.ts'
import { DhtStore, PEERS_MAX, RECORDS_MAX } from '../../../../../src/host/net/p2p/discovery/dht-store.ts'
import { bytes, makePeers, type TestPeer, text } from '../peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

const KEY = '/muster/leader/0123'
/** A generous timeout. It is not a performance requirement. */
const SOON = { timeout: 120_000, interval: 50 }

/** Valid values have the form `term N`. */
const rules: RecordRules = {
  validate: (key, value) => (key === KEY && text(value).startsWith('term ') ? null : 'forged'),
  newest: (values) => {
    const terms = values.map((value) => Number(text(value).slice(5)))
    return terms.indexOf(Math.max(...terms))
  },
}
const acceptAll: RecordRules = { validate: () => null, newest: () => 0 }

const start = (known: readonly TestPeer[] = [], recordRules: RecordRules = rules): Promise<TestPeer> =>
  peers.start({ dht: true, rules: recordRules, peers: known.map(({ address }) => address) })
const found = async (peer: TestPeer, key: string = KEY): Promise<string[]> =>
  (await peer.network.lookup(key)).map(text)

describe('the distributed hash table (DHT) for peer discovery', { timeout: 300_000 }, () => {
  it('lets a new node that knows one peer find a published value', async () => {
    const b = await start()
    const a = await start([b])
    a.network.publish(KEY, bytes('term 3'))
    await vi.waitFor(() => expect(a.count('network.dht.published')).toBe(1), SOON)
    const c = await start([b])
    expect(await found(c)).toContain('term 3')
    await vi.waitFor(() => expect([...c.network.connected()].sort()).toEqual([a.id, b.id].sort()), SOON)
  })

  it('delays publishing until a peer is available, then publishes only the newest value', async () => {
    const a = await start()
    a.network.publish(KEY, bytes('term 1'))
    a.network.publish(KEY, bytes('term 2'))
    expect(a.count('network.dht.published')).toBe(0)
    const b = await start([a])
    await vi.waitFor(async () => expect(new Set(await found(b))).toEqual(new Set(['term 2'])), SOON)
  })

  it('returns at least two copies of a published value in a network of four nodes', async () => {
    const a = await start()
    const others = await Promise.all([1, 2, 3].map(() => start([a])))
    a.network.publish(KEY, bytes('term 4'))
    await vi.waitFor(() => expect(a.count('network.dht.published')).toBe(1), SOON)
    for (const peer of [a, ...others]) {
      await vi.waitFor(async () => expect((await found(peer)).length).toBeGreaterThanOrEqual(2), SOON)
    }
  })

  it('neither stores nor returns a forged value', async () => {
    const a = await start()
    const b = await start([a])
    const forger = await start([a, b], acceptAll)
    await vi.waitFor(() => expect(forger.network.connected()).toHaveLength(2), SOON)
    forger.network.publish(KEY, bytes('I am the leader'))
    await vi.waitFor(() => expect(a.count('network.dht.refused')).toBeGreaterThan(0), SOON)
    await vi.waitFor(() => expect(b.count('network.dht.refused')).toBeGreaterThan(0), SOON)
    expect(forger.count('network.dht.published')).toBe(0)
    for (const peer of [a, b]) {
      expect(peer.log.filter(({ event }) => event === 'network.dht.refused')).toHaveLength(1)
    }
    // Lookups must reject the forged record, although the attacker still serves it.
    expect([await found(a), await found(b)]).toEqual([[], []])
    a.network.publish(KEY, bytes('term 5'))
    await vi.waitFor(async () => expect(await found(b)).toContain('term 5'), SOON)
  })

  it('returns nothing and publishes nothing when disabled', async () => {
    const a = await peers.start({ dht: false })
    a.network.publish(KEY, bytes('term 1'))
    expect(await found(a)).toEqual([])
  })

  it('stops waiting for an answer when the caller aborts a lookup', async () => {
    const a = await start()
    const controller = new AbortController()
    const notAborted = a.network.lookup(KEY).then(() => 'the one that nobody ended')
    const ended = a.network.lookup(KEY, controller.signal)
    controller.abort()
    expect(await Promise.race([notAborted, ended])).toEqual([])
  })
})

describe('a machine’s local store of DHT records', () => {
  type Key = Parameters<MemoryDatastore['put']>[0]
  const recordKey = (name: string): Key =>
    ({ toString: () => `/dht/record/${base32.baseEncode(bytes(name))}` }) as Key

  it('evicts the oldest records when full, but never a record that the local machine uses', () => {
    const store = new DhtStore()
    const theirs = Array.from({ length: 10 * RECORDS_MAX }, (_, i) => recordKey(`/muster/leader/${i}`))
    store.pinRecord('/muster/leader/ours')
    store.put(recordKey('/muster/leader/ours'), bytes('x'))
    for (const key of theirs) store.put(key, bytes('y'))
    expect(store.has(recordKey('/muster/leader/ours'))).toBe(true)
    expect(theirs.filter((key) => store.has(key))).toEqual(theirs.slice(1 - RECORDS_MAX))
  })

  it('discards the records of applications other than muster', () => {
    const store = new DhtStore()
    for (const name of ['/pk/x', '/other/leader/x', 'x']) {
      store.put(recordKey(name), bytes('x'))
      expect(store.has(recordKey(name))).toBe(false)
    }
  })

  it('limits the number and size of peer address records, but always keeps the machine’s own record', async () => {
    const store = new DhtStore()
    const self = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
    const peerKey = (name: string): Key => ({ toString: () => `/peers/${name}` }) as Key
    const own = peerKey(self.toCID().toString())
    store.pinPeer(self)
    store.put(own, bytes('x'))
    const theirs = Array.from({ length: 2 * PEERS_MAX }, (_, i) => peerKey(`${i}`))
    for (const key of theirs) store.put(key, bytes('y'))
    expect(store.has(own)).toBe(true)
    expect(theirs.filter((key) => store.has(key))).toHaveLength(PEERS_MAX - 1)
    const [large, huge] = [new Uint8Array(PEER_BYTES_MAX), new Uint8Array(PEER_BYTES_MAX + 1)]
    store.put(peerKey('large'), large)
    store.put(peerKey('huge'), huge)
    store.put(own, huge)
    expect([store.has(peerKey('large')), store.has(peerKey('huge'))]).toEqual([true, false])
    expect(store.get(own)).toBe(huge)
  })

  it('discards libp2p content provider records, and stores peer address records', () => {
    const store = new DhtStore()
    const [provider, peer] = ['/dht/provider/x/y', '/peers/x'].map(
      (path) => ({ toString: () => path }) as Key,
    )
    if (provider === undefined || peer === undefined) throw new Error('two paths, two keys')
    store.put(provider, bytes('x'))
    store.put(peer, bytes('x'))
    expect([store.has(provider), store.has(peer)]).toEqual([false, true])
  })
})
