/** Derives and formats WireGuard's X25519 keys (RFC 7748). */
import { x25519PublicKey } from './crypto.ts'

export interface WireguardKeys {
  /** The secret 32-byte key, clamped as by `wg genkey`. */
  readonly privateKey: Uint8Array
  readonly publicKey: Uint8Array
}

export function wireguardKeys(random: Uint8Array): WireguardKeys {
  if (random.length !== 32) throw new RangeError(`32 random bytes are needed, not ${random.length}`)
  const privateKey = Uint8Array.from(random, (byte, index) =>
    index === 0 ? byte & 0xf8 : index === 31 ? (byte & 0x7f) | 0x40 : byte,
  )
  return { privateKey, publicKey: wireguardPublicKey(privateKey) }
}

export const wireguardPublicKey = (privateKey: Uint8Array): Uint8Array => x25519PublicKey(privateKey)

/** Encodes a key in base64, the format that `wg` reads and prints. */
export function keyText(key: Uint8Array): string {
  return Buffer.from(key).toString('base64')
}
