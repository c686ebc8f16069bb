/** Signs generated test content in the minisign format, with a fresh key. */
import { createHash, generateKeyPairSync, randomBytes, sign } from 'node:crypto'
import { type MinisignKey, parseSigningKey } from '../../../../src/host/os/images/minisign.ts'

export interface Signer {
  readonly key: MinisignKey
  /** @returns a .minisig file's content */
  sign(content: string | Uint8Array): string
}

export function newSigner(): Signer {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519')
  const id = randomBytes(8)
  const line = (kind: string, bytes: Uint8Array): string =>
    Buffer.concat([Buffer.from(kind), id, bytes]).toString('base64')
  const raw = Buffer.from(publicKey.export({ format: 'jwk' }).x ?? '', 'base64url')
  const key = parseSigningKey(line('Ed', raw))
  if (key === null) throw new Error('it is no key')
  return {
    key,
    sign: (content) => {
      const signature = sign(null, createHash('blake2b512').update(content).digest(), privateKey)
      const comment = 'made by a test'
      const global = sign(null, Buffer.concat([signature, Buffer.from(comment)]), privateKey)
      return [
        'untrusted comment: signature',
        line('ED', signature),
        `trusted comment: ${comment}`,
        `${global.toString('base64')}\n`,
      ].join('\n')
    },
  }
}
