/**
 * Cryptography for simulated cores. It is either real, or symbolic and a hundred times cheaper. A symbolic signature is
 * a tag that only the key's owner can compute.
 */
import { hash } from 'node:crypto'
import { generateKeyPairFromSeed, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { x25519 } from '@noble/curves/ed25519.js'
import { sameBytes, toSignedBytes } from '../../src/core/base/codec.ts'
import type { Crypto, Statement } from '../../src/core/base/crypto.ts'
import { type Digest, digest, type NodeId, nodeId } from '../../src/core/base/ids.ts'
import { Secret } from '../../src/core/base/secret.ts'
import { createCrypto } from '../../src/host/state/identity/crypto.ts'
import { type Content, contentOf, hexOf, scrambled } from './content-hash.ts'
import type { Random } from './random.ts'

export interface Keys {
  readonly id: NodeId
  readonly crypto: Crypto
  readonly sealKey: Uint8Array
  readonly wireguardKey: Uint8Array
}

/** Creates a node's keys. Symbolic node IDs start with the given prefix. */
export type KeyFactory = (word: string, random: Random) => Promise<Keys> | Keys

export const sha256 = (bytes: Uint8Array): Digest => digest(hash('sha256', bytes, 'hex'))

export function randomBytes(random: Random, length: number): Uint8Array {
  const bytes = new Uint8Array(length)
  for (let i = 0; i < length; i++) bytes[i] = random.below(256)
  return bytes
}

/** Creates symbolic keys. Their secrets never leave this closure. */
export function symbolicKeyFactory(): KeyFactory {
  const secrets = new Map<NodeId, readonly number[]>()
  const ranks = new Map<unknown, Digest>()

  const hashOnce = (payload: Statement | Uint8Array): Digest => {
    if (payload instanceof Uint8Array || payload.label !== 'rank') return symbolicHash(payload)
    const id = payload.parts[1]
    const rank = ranks.get(id) ?? symbolicHash(payload)
    ranks.set(id, rank)
    return rank
  }

  const tag = (signer: NodeId, payload: Statement | Uint8Array): Uint8Array => {
    const result = new Uint8Array(16)
    const secret = secrets.get(signer)
    if (secret === undefined) return result
    const { high, low } = payloadHash(payload)
    for (let i = 0; i < 4; i++) {
      const word = scrambled(scrambled((i < 2 ? high : low) ^ (secret[i] ?? 0)) ^ (i < 2 ? low : high))
      for (let j = 0; j < 4; j++) result[4 * i + j] = word >>> (8 * j)
    }
    return result
  }

  return (word, random) => {
    const id = nodeId(`${word}${random.word().toString(36)}${random.word().toString(36)}`)
    const sealKey = randomBytes(random, 32)
    secrets.set(id, [random.word(), random.word(), random.word(), random.word()])
    const crypto: Crypto = {
      hash: hashOnce,
      sign: (payload) => tag(id, payload),
      verify: (signer, payload, signature) =>
        secrets.has(signer) && sameBytes(tag(signer, payload), signature),
      seal: (key, context, plaintext) => Uint8Array.from([...key, ...contextTag(context), ...plaintext]),
      open: (context, sealed) =>
        sameBytes(sealed.subarray(0, 32), sealKey) && sameBytes(sealed.subarray(32, 40), contextTag(context))
          ? sealed.slice(40)
          : null,
    }
    return { id, crypto, sealKey, wireguardKey: randomBytes(random, 32) }
  }
}

/** Each statement is a new object, but the hashes of the values inside it are cached. */
const payloadHash = (payload: Statement | Uint8Array): Content =>
  contentOf(payload instanceof Uint8Array ? payload : [payload.label, payload.parts])

/** Ranks, secrets and entropy use the real hash, because random values are derived from them. */
const symbolicHash = (payload: Statement | Uint8Array): Digest =>
  payload instanceof Uint8Array ||
  payload.parts.every((part) => typeof part !== 'object' || part instanceof Uint8Array)
    ? sha256(toSignedBytes(payload))
    : digest(hexOf(payloadHash(payload)).repeat(4))

const contextTag = (context: string): Uint8Array => hash('sha256', context, 'buffer').subarray(0, 8)

export const realKeyFactory: KeyFactory = async (_word, random) => {
  const key = await generateKeyPairFromSeed('Ed25519', randomBytes(random, 32))
  const secret = randomBytes(random, 32)
  const sealKey = x25519.getPublicKey(secret)
  const id = nodeId(peerIdFromPrivateKey(key).toString())
  const wireguardKey = randomBytes(random, 32)
  const crypto = createCrypto({
    id,
    privateKeyProtobuf: new Secret(privateKeyToProtobuf(key)),
    sealKey: { publicKey: sealKey, privateKey: new Secret(secret) },
    wireguard: { publicKey: wireguardKey, privateKey: new Secret(secret) },
  })
  return { id, crypto, sealKey, wireguardKey }
}

/** Returns the keys for a machine's n-th identity. A wiped machine gets new keys. */
export function identityAt(identities: readonly Keys[], life: number): Keys {
  const keys = identities[life]
  if (keys === undefined) throw new RangeError('the machine has no identity left')
  return keys
}
