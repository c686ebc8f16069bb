/**
 * Verifies minisign signatures: Ed25519 over the content's BLAKE2b-512, and over the trusted comment.
 *
 *     key        base64("Ed" ‖ key ID (8) ‖ public key (32)), perhaps after a line with a comment
 *     signature  untrusted comment: …
 *                base64("ED" ‖ key ID (8) ‖ signature (64))
 *                trusted comment: …
 *                base64(signature over (signature ‖ trusted comment))
 */
import { createHash, createPublicKey, type KeyObject, verify } from 'node:crypto'
import { open } from 'node:fs/promises'
import { hashFile } from '../../base/files/checksum.ts'
import { SlotError } from '../slot-engine.ts'

export interface MinisignKey {
  /** The key ID as minisign prints it: 16 upper-case hex digits. */
  readonly id: string
  readonly key: KeyObject
}

export interface MinisignSignature {
  readonly keyId: string
  readonly signature: Uint8Array
  readonly trustedComment: string
  readonly globalSignature: Uint8Array
}

const KEY_ID_BYTES = 8
const KEY_BYTES = 32
const SIGNATURE_BYTES = 64
/** The ID of minisign's legacy algorithm, which signs the unhashed content and so needs all of it in memory. */
const LEGACY_ALGORITHM = 'Ed'
const PREHASHED_ALGORITHM = 'ED'
const TRUSTED_COMMENT_PREFIX = 'trusted comment: '
/** The maximum size of a signature file. A typical file has about 300 bytes. */
const SIGNATURE_LENGTH_MAX = 4_096

export function parseSigningKey(text: string): MinisignKey | null {
  const line = nonEmptyLines(text).find((candidate) => !candidate.startsWith('untrusted comment:'))
  const bytes = line === undefined ? null : decodeBase64(line, 2 + KEY_ID_BYTES + KEY_BYTES)
  // Every public key starts with `Ed`, whichever algorithm its signatures use.
  if (bytes === null || bytes.toString('latin1', 0, 2) !== LEGACY_ALGORITHM) return null

  const x = bytes.subarray(2 + KEY_ID_BYTES).toString('base64url')
  try {
    const key = createPublicKey({ key: { kty: 'OKP', crv: 'Ed25519', x }, format: 'jwk' })
    return { id: formatKeyId(bytes), key }
  } catch {
    return null
  }
}

export function parseSignature(text: string): MinisignSignature {
  if (text.length <= SIGNATURE_LENGTH_MAX) {
    const [, signatureLine, commentLine, globalSignatureLine, ...extraLines] = nonEmptyLines(text)
    const bytes = decodeBase64(signatureLine ?? '', 2 + KEY_ID_BYTES + SIGNATURE_BYTES)
    const globalSignature = decodeBase64(globalSignatureLine ?? '', SIGNATURE_BYTES)
    const algorithm = bytes?.toString('latin1', 0, 2)

    if (algorithm === LEGACY_ALGORITHM) {
      throw signatureError(
        'has minisign’s legacy format',
        'sign the image with minisign 0.10 or newer (option -H on older versions)',
      )
    }

    if (
      bytes !== null &&
      algorithm === PREHASHED_ALGORITHM &&
      globalSignature !== null &&
      commentLine?.startsWith(TRUSTED_COMMENT_PREFIX) === true &&
      extraLines.length === 0
    ) {
      const trustedComment = commentLine.slice(TRUSTED_COMMENT_PREFIX.length)
      return {
        keyId: formatKeyId(bytes),
        signature: bytes.subarray(2 + KEY_ID_BYTES),
        trustedComment,
        globalSignature,
      }
    }
  }

  throw signatureError(
    'is not in minisign’s format',
    'create the signature with `minisign -S -m IMAGE`, which writes IMAGE.minisig',
  )
}

/** Verifies the signature of a file, and returns its trusted comment. @throws SlotError */
export async function verifySignature(
  path: string,
  signature: MinisignSignature,
  keys: readonly MinisignKey[],
): Promise<string> {
  await using file = await open(path)
  const hash = await hashFile('blake2b512', file)
  return verifyDigest(hash.digest(), signature, keys)
}

/** Verifies the signature of a registry image. The signed text is the line `sha256:…` that `crane digest` prints. */
export const verifyReference = (
  sha256: string,
  signature: MinisignSignature,
  keys: readonly MinisignKey[],
): string => verifyDigest(createHash('blake2b512').update(`sha256:${sha256}\n`).digest(), signature, keys)

function verifyDigest(
  digest: Uint8Array,
  signature: MinisignSignature,
  keys: readonly MinisignKey[],
): string {
  const candidates = keys.filter(({ id }) => id === signature.keyId)
  if (candidates.length === 0) {
    throw signatureError(
      `was made with the key ${signature.keyId}, which this machine does not trust`,
      `sign the image with one of the trusted keys ${keys.map(({ id }) => id).join(', ')}, or add the key to os.keys`,
    )
  }

  const signedComment = Buffer.concat([signature.signature, Buffer.from(signature.trustedComment)])
  const isValid = candidates.some(
    ({ key }) =>
      verify(null, digest, key, signature.signature) &&
      verify(null, signedComment, key, signature.globalSignature),
  )
  if (isValid) return signature.trustedComment

  throw signatureError(
    'does not match the image',
    'the image or its signature was changed or damaged: download or sign the image again',
  )
}

const signatureError = (problem: string, hint: string): SlotError =>
  new SlotError('MUSTER_E_SLOT_SIGNATURE', `the image’s signature ${problem}`, hint)

const nonEmptyLines = (text: string): string[] =>
  text
    .split('\n')
    .map((line) => line.replace(/\r$/, ''))
    .filter((line) => line !== '')

function decodeBase64(text: string, length: number): Buffer | null {
  const bytes = Buffer.from(text, 'base64')
  return bytes.length === length && bytes.toString('base64') === text ? bytes : null
}

/** Formats a minisign key ID as hex. Key and signature files store the ID in little-endian byte order. */
const formatKeyId = (bytes: Buffer): string =>
  Buffer.from(bytes.subarray(2, 2 + KEY_ID_BYTES))
    .reverse()
    .toString('hex')
    .toUpperCase()
