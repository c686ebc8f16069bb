/**
 * A malicious lab machine. It has the token, its own key and the real protocol, but forges every message.
 * The logs of the attacked nodes show what it sends.
 *
 *     node lab/hostile/byzantine-daemon.ts --token FILE --directory DIR --peers IP,IP…
 */

import { readFileSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { randomFrom } from '../../sim/engine/random.ts'
import { type NodeId, term } from '../../src/core/base/ids.ts'
import { deriveKeys, parseToken } from '../../src/core/base/token.ts'
import { encodeLeaderRecord, leaderRecordKey } from '../../src/core/consensus/leader-record.ts'
import { decodeMessage, encodeMessage, type Message } from '../../src/core/protocol.ts'
import { startNetwork } from '../../src/host/net/p2p/network.ts'
import type { Network } from '../../src/host/net/p2p/types.ts'
import { createCrypto } from '../../src/host/state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../../src/host/state/identity/identity.ts'
import { STATE_FORMAT } from '../../src/host/state/state-format.ts'
import { openStateStore } from '../../src/host/state/store.ts'
import { answerTo, createForgeries, learn, type ObservedCluster } from './forgeries.ts'
import { breakFrames } from './frames.ts'

/** The interval between messages to each peer, far below the flood limit. */
const EVERY_MS = 50
/** The interval between frame attacks, each of which gets its identity blocked and also loads the test host. */
const FRAMES_EVERY_MS = 10_000

const { values } = parseArgs({
  options: { token: { type: 'string' }, directory: { type: 'string' }, peers: { type: 'string' } },
  strict: true,
})
const { token: tokenFile, directory, peers = '' } = values
if (tokenFile === undefined || directory === undefined) throw new Error('--token and --directory are needed')

const token = parseToken(readFileSync(tokenFile, 'utf8'))
const { psk, mdnsTag, networkId } = deriveKeys(token)
const identity = await loadOrCreateIdentity(await openStateStore(directory, STATE_FORMAT))
const keys = {
  id: identity.id,
  crypto: createCrypto(identity),
  sealKey: identity.sealKey.publicKey,
  wireguardKey: identity.wireguard.publicKey,
}
const random = randomFrom(1, 'liar')
const known: ObservedCluster = {
  peers: new Set(),
  era: null,
  term: 0,
  plan: null,
  networkId,
  expect: token.expect ?? 3,
}

const send = (to: NodeId, message: Message): void => network.send(to, encodeMessage(message))

const network: Network = await startNetwork({
  privateKey: identity.privateKeyProtobuf.reveal(),
  psk: psk.reveal(),
  mdnsTag,
  isMember: () => true,
  listen: ['0.0.0.0'],
  peers: peers.split(',').filter((peer) => peer !== ''),
  rememberedPeers: [],
  mdns: true,
  dht: true,
  isClusterInternal: () => false,
  // The malicious peer does not validate the DHT records that it serves.
  rules: { validate: () => null, newest: () => 0 },
  onMessage: (from, bytes) => {
    const message = decodeMessage(bytes)
    learn(known, message)
    for (const answer of answerTo(keys, random, known, message)) send(from, answer)
  },
  onConnected: (peer) => known.peers.add(peer),
  onDisconnected: () => undefined,
  onAddresses: () => undefined,
  log: (level, event, fields) => {
    if (level !== 'debug') process.stderr.write(`${event} ${JSON.stringify(fields)}\n`)
  },
  count: () => undefined,
})

const forgeries = createForgeries(keys, random, known)
let turn = 0
setInterval(() => {
  const forge = forgeries[turn++ % forgeries.length]
  for (const peer of network.connected()) {
    if (forge !== undefined) send(peer, forge(peer))
    // Also send bytes that are not a valid message.
    if (turn % forgeries.length === 0) network.send(peer, Buffer.from(`${random.word()} is no message`))
  }
  if (turn % forgeries.length === 1) publishLeadership()
}, EVERY_MS)

/** Publishes a leader record for a term that this peer never won, with forged votes. */
function publishLeadership(): void {
  const { era, term: won, peers: all } = known
  if (era === null) return
  const votes = [...all]
    .slice(0, 7)
    .map((node) => ({ node, signature: keys.crypto.sign(Buffer.from('vote')) }))
  const addresses = network.addresses().map(String)
  const record = { era, term: term(won + 9), leader: keys.id, addresses, votes, chain: [] }
  if (votes.length > 0) network.publish(leaderRecordKey(era), encodeLeaderRecord(record))
}

setInterval(() => {
  for (const peer of peers.split(',')) {
    breakFrames(peer, psk.reveal()).catch((error: unknown) => process.stderr.write(`frames: ${error}\n`))
  }
}, FRAMES_EVERY_MS)
process.stderr.write(`lying as ${keys.id}\n`)
