/** Sends invalid traffic: oversized frames, malformed frames and floods. */
import { generateKeyPair, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import { multiaddr } from '@multiformats/multiaddr'
import { encode } from 'it-length-prefixed'
import { encodeMessage, MESSAGE_BYTES_MAX } from '../../src/core/protocol.ts'
import { DEFAULT_PORT } from '../../src/host/net/p2p/addresses/addresses.ts'
import { Keyring } from '../../src/host/net/p2p/admission/keyring.ts'
import { encryptWithToken } from '../../src/host/net/p2p/admission/token-encryption.ts'
import { DhtStore } from '../../src/host/net/p2p/discovery/dht-store.ts'
import { MESSAGE_PROTOCOL } from '../../src/host/net/p2p/streams/messages.ts'
import { createSwarm } from '../../src/host/net/p2p/swarm.ts'

/** This number of messages exceeds the burst limit for a peer. */
const FLOOD = 3_000

/** Runs each attack with a new identity, because the target temporarily blocks the sender. */
export async function breakFrames(peer: string, psk: Uint8Array): Promise<void> {
  const small = encode.single(encodeMessage({ kind: 'genesis.pull' })).subarray()
  const attacks = [
    encode.single(new Uint8Array(2 * MESSAGE_BYTES_MAX), { maxDataLength: 4 * MESSAGE_BYTES_MAX }).subarray(),
    // An unterminated length prefix.
    new Uint8Array(64).fill(0xff),
    Buffer.concat(Array<Uint8Array>(FLOOD).fill(small)),
  ]
  for (const bytes of attacks) await attack(peer, psk, bytes)
}

async function attack(peer: string, psk: Uint8Array, bytes: Uint8Array): Promise<void> {
  const swarm = await createSwarm({
    privateKey: privateKeyToProtobuf(await generateKeyPair('Ed25519')),
    gatekeeper: {
      protector: encryptWithToken(new Keyring(psk)),
      isBlocked: () => false,
      isDenied: () => false,
    },
    listen: [],
    isClusterInternal: () => false,
    store: new DhtStore(),
    rules: null,
    multicast: null,
    log: () => undefined,
    count: () => undefined,
  })
  await swarm.start()
  try {
    const stream = await swarm.dialProtocol(multiaddr(`/ip4/${peer}/tcp/${DEFAULT_PORT}`), MESSAGE_PROTOCOL)
    stream.send(bytes)
    // This returns when the peer resets the stream or has read everything.
    await stream.close({ signal: AbortSignal.timeout(2_000) }).catch(() => undefined)
  } finally {
    await swarm.stop()
  }
}
