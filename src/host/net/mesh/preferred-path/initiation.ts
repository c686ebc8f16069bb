/** Builds WireGuard handshake initiations. They serve only as probes, so no session is ever derived from them. */
import { createCipheriv, createPrivateKey, createPublicKey, diffieHellman, randomBytes } from 'node:crypto'
import { blake2s } from '@noble/hashes/blake2.js'
import { hkdf } from '@noble/hashes/hkdf.js'
import { type WireguardKeys, wireguardKeys } from '../../../state/identity/wireguard-keys.ts'

/** Builds the initiation that this sender's WireGuard would send at `timeMs` (WireGuard whitepaper, 5.4.2). */
export function buildHandshakeInitiation(
  timeMs: number,
  sender: WireguardKeys,
  receiverKey: Uint8Array,
): Buffer {
  const ephemeral = wireguardKeys(randomBytes(32))
  let chainingKey = hash(Buffer.from('Noise_IKpsk2_25519_ChaChaPoly_BLAKE2s'))
  let transcript = hash(hash(chainingKey, Buffer.from('WireGuard v1 zx2c4 Jason@zx2c4.com')), receiverKey)

  const mixHash = (part: Uint8Array): Uint8Array => {
    transcript = hash(transcript, part)
    return part
  }

  const encryptAndHash = (secret: Uint8Array, plaintext: Uint8Array): Uint8Array => {
    const keys = hkdf(blake2s, secret, chainingKey, undefined, 64)
    chainingKey = keys.subarray(0, 32)
    const cipher = createCipheriv('chacha20-poly1305', keys.subarray(32), Buffer.alloc(12), {
      authTagLength: 16,
    })
    cipher.setAAD(transcript, { plaintextLength: plaintext.length })
    return mixHash(Buffer.concat([cipher.update(plaintext), cipher.final(), cipher.getAuthTag()]))
  }

  mixHash(ephemeral.publicKey)
  chainingKey = hkdf(blake2s, ephemeral.publicKey, chainingKey, undefined, 32)

  // TAI64N: 2^62 plus the seconds since 1970, followed by nanoseconds.
  const timestamp = Buffer.alloc(12)
  timestamp.writeBigUInt64BE(2n ** 62n + BigInt(Math.floor(timeMs / 1_000)))
  timestamp.writeUInt32BE(Math.floor(timeMs % 1_000) * 1_000_000, 8)

  const message = Buffer.concat([
    Buffer.of(1, 0, 0, 0),
    randomBytes(4),
    ephemeral.publicKey,
    encryptAndHash(sharedSecret(ephemeral, receiverKey), sender.publicKey),
    encryptAndHash(sharedSecret(sender, receiverKey), timestamp),
  ])
  const mac = blake2s(message, { key: hash(Buffer.from('mac1----'), receiverKey), dkLen: 16 })
  return Buffer.concat([message, mac, Buffer.alloc(16)])
}

const hash = (...parts: readonly Uint8Array[]): Uint8Array => blake2s(Buffer.concat(parts))

function sharedSecret(localKeys: WireguardKeys, remotePublicKey: Uint8Array): Uint8Array {
  const toBase64Url = (key: Uint8Array): string => Buffer.from(key).toString('base64url')
  const curve = { kty: 'OKP', crv: 'X25519' }
  const key = { ...curve, d: toBase64Url(localKeys.privateKey), x: toBase64Url(localKeys.publicKey) }
  return diffieHellman({
    privateKey: createPrivateKey({ format: 'jwk', key }),
    publicKey: createPublicKey({ format: 'jwk', key: { ...curve, x: toBase64Url(remotePublicKey) } }),
  })
}

/** Whether the datagram is a handshake response (type 2) that repeats the initiation's random sender index. */
export const isResponseTo = (initiation: Buffer, datagram: Buffer): boolean =>
  datagram[0] === 2 && datagram.subarray(8, 12).equals(initiation.subarray(4, 8))
