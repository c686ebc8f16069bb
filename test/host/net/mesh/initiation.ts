/** Builds WireGuard handshake initiation messages for tests. */
import { createCipheriv, randomBytes } from 'node:crypto'
import { x25519 } from '@noble/curves/ed25519.js'
import { blake2s } from '@noble/hashes/blake2.js'
import { hkdf } from '@noble/hashes/hkdf.js'
import { type WireguardKeys, wireguardKeys } from '../../../../src/host/state/identity/wireguard-keys.ts'

/** A handshake initiation that wireguard-go sent to the public key {@link RECEIVER}. */
export const INITIATION = Buffer.from(
  [
    '0100000039a5f80b54d20e6087f7c8d5853dfdd446a674580a1bf7b0688c04f8f3c7bd04a500dd4a9954c0b69457a8ce6609',
    '9b37c9d5739d080f459e7728aa08e1dee25e669f2ab43f4ae8d7413cfe2bbfe0b73b22e0f83da90720434eb2d3920c5323df',
    '716665a20fa40d60791233e63c1d216ed34487374ea90ae7e7693f63229bfb7400000000000000000000000000000000',
  ].join(''),
  'hex',
)
export const RECEIVER = Buffer.from('073b9371d8fe24428b05ec5f6e66736df1636fc5c048af7ae81b873e2e91e503', 'hex')

/** Builds an initiation with random bytes in the encrypted fields, which only the receiver could detect. */
export function initiationTo(publicKey: Uint8Array): Buffer {
  const sealed = Buffer.concat([INITIATION.subarray(0, 4), randomBytes(112)])
  const key = blake2s(Buffer.concat([Buffer.from('mac1----'), publicKey]))
  return Buffer.concat([sealed, blake2s(sealed, { key, dkLen: 16 }), Buffer.alloc(16)])
}

/** Builds the initiation that this sender's WireGuard would send at `wallMs` (WireGuard whitepaper, 5.4.2). */
export function initiationAt(
  wallMs: number,
  { privateKey, publicKey }: WireguardKeys,
  to: Uint8Array,
): Buffer {
  const ephemeral = wireguardKeys(randomBytes(32))
  let chain = hash(Buffer.from('Noise_IKpsk2_25519_ChaChaPoly_BLAKE2s'))
  let transcript = hash(hash(chain, Buffer.from('WireGuard v1 zx2c4 Jason@zx2c4.com')), to)
  const absorb = (part: Uint8Array): Uint8Array => {
    transcript = hash(transcript, part)
    return part
  }
  const seal = (secret: Uint8Array, plain: Uint8Array): Uint8Array => {
    const keys = hkdf(blake2s, secret, chain, undefined, 64)
    chain = keys.subarray(0, 32)
    const cipher = createCipheriv('chacha20-poly1305', keys.subarray(32), Buffer.alloc(12), {
      authTagLength: 16,
    })
    cipher.setAAD(transcript, { plaintextLength: plain.length })
    return absorb(Buffer.concat([cipher.update(plain), cipher.final(), cipher.getAuthTag()]))
  }
  absorb(ephemeral.publicKey)
  chain = hkdf(blake2s, ephemeral.publicKey, chain, undefined, 32)
  // TAI64N: 2^62 plus the seconds since 1970, followed by nanoseconds.
  const stamp = Buffer.alloc(12)
  stamp.writeBigUInt64BE(2n ** 62n + BigInt(Math.floor(wallMs / 1_000)))
  const sealed = Buffer.concat([
    Buffer.of(1, 0, 0, 0),
    randomBytes(4),
    ephemeral.publicKey,
    seal(x25519.getSharedSecret(ephemeral.privateKey, to), publicKey),
    seal(x25519.getSharedSecret(privateKey, to), stamp),
  ])
  const mac = blake2s(sealed, { key: hash(Buffer.from('mac1----'), to), dkLen: 16 })
  return Buffer.concat([sealed, mac, Buffer.alloc(16)])
}

const hash = (...parts: readonly Uint8Array[]): Uint8Array => blake2s(Buffer.concat(parts))
