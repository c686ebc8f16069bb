/** Builds WireGuard handshake initiation messages for tests. */
import { randomBytes } from 'node:crypto'
import { blake2s } from '@noble/hashes/blake2.js'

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
