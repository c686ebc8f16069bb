/**
 * Implements the core's Crypto interface with OpenSSL.
 *
 * A sealed message (version 1) is: ephemeral public key (32) ‖ ChaCha20-Poly1305 ciphertext ‖ tag (16). The key and
 * nonce come from HKDF-SHA-256 of the shared secret, salted with both public keys. The context is authenticated as
 * associated data. The ephemeral key ensures that each encryption key is used only once.
 */
import {
  createCipheriv,
  createDecipheriv,
  createPrivateKey,
  createPublicKey,
  diffieHellman,
  hash,
  hkdfSync,
  type KeyObject,
  sign,
  verify,
} from 'node:crypto'
import { privateKeyFromProtobuf } from '@libp2p/crypto/keys'
import { setBounded } from '../../../core/base/bounded-map.ts'
import { toSignedBytes } from '../../../core/base/codec.ts'
import type { Crypto } from '../../../core/base/crypto.ts'
import { digest, type NodeId } from '../../../core/base/ids.ts'
import type { Secret } from '../../../core/base/secret.ts'
import { publicKeyFromNodeId } from './peer-id.ts'

export function createCrypto(identity: Identity): Crypto {
  const signingKey = deriveSigningKey(identity)
  const { publicKey: localSealKey } = identity.sealKey
  const openingKey = x25519PrivateKey(identity.sealKey.privateKey.reveal())
  const cachedPublicKeyOf = publicKeyCache()

  return {
    hash: (data) => digest(hash('sha256', toSignedBytes(data), 'hex')),
    sign: (data) => sign(null, toSignedBytes(data), signingKey),
    verify(signer, data, signature) {
      if (signature.length !== SIGNATURE_LENGTH) return false
      const key = cachedPublicKeyOf(signer)
      return key !== null && verify(null, toSignedBytes(data), key, signature)
    },
    seal: (sealKey, context, plaintext, entropy) => seal(sealKey, context, plaintext, entropy),
    open: (context, sealed) => open(openingKey, localSealKey, context, sealed),
  }
}

export const deriveSigningKey = ({ privateKeyProtobuf }: Pick<Identity, 'privateKeyProtobuf'>): KeyObject =>
  ed25519PrivateKey(privateKeyFromProtobuf(privateKeyProtobuf.reveal()).raw)

const SIGNATURE_LENGTH = 64
const KEY_LENGTH = 32
const NONCE_LENGTH = 12
const TAG_LENGTH = 16
/** How many parsed node public keys are cached for signature verification. */
const CACHED_KEYS_MAX = 2_048

function publicKeyCache(): (id: NodeId) => KeyObject | null {
  const keys = new Map<NodeId, KeyObject>()
  return (id) => {
    const cachedKey = keys.get(id)
    const key = cachedKey ?? publicKeyFromNodeId(id)
    if (key === null) return null
    setBounded(keys, id, key, CACHED_KEYS_MAX)
    return key
  }
}

/**
 * Encrypts to a recipient's public key. Returns an empty result if the key is invalid (not 32 bytes, or a point of
 * small order), as a malicious peer's key may be.
 */
function seal(sealKey: Uint8Array, context: string, plaintext: Uint8Array, entropy: Uint8Array): Uint8Array {
  if (entropy.length !== KEY_LENGTH) throw new RangeError(`entropy is 32 bytes, not ${entropy.length}`)

  const ephemeral = x25519PrivateKey(
    Buffer.from(hkdfSync('sha256', entropy, '', 'muster seal ephemeral 1', 32)),
  )
  const ephemeralPublic = rawPublicKey(ephemeral)
  const keys = deriveCipherKeys(ephemeral, sealKey, ephemeralPublic, sealKey)
  if (keys === null) return new Uint8Array()

  const cipher = createCipheriv('chacha20-poly1305', keys.key, keys.nonce, { authTagLength: TAG_LENGTH })
  cipher.setAAD(Buffer.from(context, 'utf8'), { plaintextLength: plaintext.length })
  const ciphertext = Buffer.concat([cipher.update(plaintext), cipher.final()])
  return new Uint8Array(Buffer.concat([ephemeralPublic, ciphertext, cipher.getAuthTag()]))
}

function open(
  localPrivateKey: KeyObject,
  localPublicKey: Uint8Array,
  context: string,
  sealed: Uint8Array,
): Uint8Array | null {
  if (sealed.length < KEY_LENGTH + TAG_LENGTH) return null

  const ephemeralPublic = sealed.subarray(0, KEY_LENGTH)
  const keys = deriveCipherKeys(localPrivateKey, ephemeralPublic, ephemeralPublic, localPublicKey)
  if (keys === null) return null

  const cipher = createDecipheriv('chacha20-poly1305', keys.key, keys.nonce, { authTagLength: TAG_LENGTH })
  const ciphertext = sealed.subarray(KEY_LENGTH, sealed.length - TAG_LENGTH)
  cipher.setAAD(Buffer.from(context, 'utf8'), { plaintextLength: ciphertext.length })
  cipher.setAuthTag(sealed.subarray(sealed.length - TAG_LENGTH))

  try {
    return new Uint8Array(Buffer.concat([cipher.update(ciphertext), cipher.final()]))
  } catch {
    return null
  }
}

/** Returns null if the peer's key is invalid. `ephemeral` and `recipient` are the public keys that form the salt. */
function deriveCipherKeys(
  privateKey: KeyObject,
  peerPublicKey: Uint8Array,
  ephemeral: Uint8Array,
  recipient: Uint8Array,
): { readonly key: Uint8Array; readonly nonce: Uint8Array } | null {
  if (peerPublicKey.length !== KEY_LENGTH) return null

  let sharedSecret: Uint8Array
  try {
    sharedSecret = diffieHellman({ privateKey, publicKey: importX25519PublicKey(peerPublicKey) })
  } catch {
    return null
  }

  const salt = Buffer.concat([ephemeral, recipient])
  const keyMaterial = Buffer.from(
    hkdfSync('sha256', sharedSecret, salt, 'muster seal 1', KEY_LENGTH + NONCE_LENGTH),
  )
  return { key: keyMaterial.subarray(0, KEY_LENGTH), nonce: keyMaterial.subarray(KEY_LENGTH) }
}

const importX25519PublicKey = (raw: Uint8Array): KeyObject =>
  createPublicKey({
    key: { kty: 'OKP', crv: 'X25519', x: Buffer.from(raw).toString('base64url') },
    format: 'jwk',
  })

const rawPublicKey = (key: KeyObject): Uint8Array =>
  Buffer.from(String(createPublicKey(key).export({ format: 'jwk' }).x), 'base64url')

/** Imports a raw libp2p Ed25519 key, whose 64 bytes are the seed followed by the public key. */
export const ed25519PrivateKey = (raw: Uint8Array): KeyObject => pkcs8('70', raw.subarray(0, KEY_LENGTH))

const x25519PrivateKey = (raw: Uint8Array): KeyObject => pkcs8('6e', raw)

/**
 * Derives an X25519 public key (RFC 7748 §5). It uses OpenSSL, because a JavaScript version takes 20 ms on first use.
 */
export const x25519PublicKey = (raw: Uint8Array): Uint8Array =>
  new Uint8Array(rawPublicKey(x25519PrivateKey(raw)))

/** Wraps a raw private key in PKCS #8 for OpenSSL (RFC 8410). `curve` is the last byte of the OID 1.3.101.x. */
const pkcs8 = (curve: '6e' | '70', raw: Uint8Array): KeyObject =>
  createPrivateKey({
    key: Buffer.concat([Buffer.from(`302e020100300506032b65${curve}04220420`, 'hex'), raw]),
    format: 'der',
    type: 'pkcs8',
  })

export interface KeyPair {
  readonly publicKey: Uint8Array
  readonly privateKey: Secret<Uint8Array>
}

export interface Identity {
  readonly id: NodeId
  readonly privateKeyProtobuf: Secret<Uint8Array>
  /** The X25519 key pair to which other nodes encrypt secrets. */
  readonly sealKey: KeyPair
  /** The X25519 key pair for WireGuard. The private key is clamped as by `wg genkey`. */
  readonly wireguard: KeyPair
}
