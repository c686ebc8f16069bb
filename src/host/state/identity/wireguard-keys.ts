/** Derives and formats WireGuard's X25519 keys (RFC 7748). */
import { x25519PublicKey } from './crypto.ts'

export interface WireguardKeys {
  /** The secret 32-byte key, clamped as by `wg genkey`. */
  readonly privateKey: Uint8Array
  readonly publicKey: Uint8Array
}

export function wireguardKeys(random: Uint8Array): WireguardKeys {
  if (random.length !== 32) throw new RangeError(`32 random bytes are needed, not ${random.length}`)
  const privateKey = Uint8Array.from(random, clampByte)
  return { privateKey, publicKey: wireguardPublicKey(privateKey) }
}

/** Clamps an X25519 scalar: clears its three lowest bits and its highest bit, and sets the second highest bit. */
function clampByte(byte: number, index: number): number {
  if (index === 0) return byte & 0xf8
  if (index === 31) return (byte & 0x7f) | 0x40
  return byte
}

export const wireguardPublicKey = (privateKey: Uint8Array): Uint8Array => x25519PublicKey(privateKey)

/** Encodes a key in base64, the format that `wg` reads and prints. */
export function formatWireguardKey(key: Uint8Array): string {
  return Buffer.from(key).toString('base64')
}
