/**
 * WireGuard's first handshake message. Who knows the receiver's public key can tell that it is meant, and
 * nothing else (whitepaper, 5.4.4).
 */
import { blake2s } from '@noble/hashes/blake2.js'

const TYPE = 1
const BYTES = 148
/** The first of two MACs at the end, over all before. */
const MAC_AT = 116
const MAC_BYTES = 16
const LABEL = Buffer.from('mac1----')

export const isHandshakeInitiation = (datagram: Uint8Array): boolean =>
  datagram.length === BYTES && Buffer.from(datagram.subarray(0, 4)).readUInt32LE() === TYPE

export function initiationFor(publicKey: Uint8Array): (initiation: Uint8Array) => boolean {
  const key = blake2s(Buffer.concat([LABEL, publicKey]))
  return (initiation) => {
    const mac = blake2s(initiation.subarray(0, MAC_AT), { key, dkLen: MAC_BYTES })
    return Buffer.compare(mac, initiation.subarray(MAC_AT, MAC_AT + MAC_BYTES)) === 0
  }
}
