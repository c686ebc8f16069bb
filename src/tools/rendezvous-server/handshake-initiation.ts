/**
 * Recognises WireGuard handshake initiations. Anyone who knows a public key can check whether an initiation is
 * addressed to that key, but learns nothing else (whitepaper, 5.4.4).
 */
import { blake2s } from '@noble/hashes/blake2.js'

const TYPE = 1
const BYTES = 148
/** The offset of the `mac1` field in a WireGuard handshake initiation. The MAC covers all preceding bytes. */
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
