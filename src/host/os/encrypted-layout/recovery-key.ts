/**
 * Generates and parses disk recovery keys. A recovery key is a private key. Images and machines hold only the public
 * key, to which jose encrypts each disk's passphrase, so a stolen installer USB stick cannot unlock the disks.
 */
import { createECDH, hash, randomBytes } from 'node:crypto'
import { EncryptionError } from './errors.ts'

/** The alphabet of recovery keys: modhex, as in systemd. Most keyboard layouts have these letters on the same keys. */
const MODHEX_ALPHABET = 'cbdefghijklnrtuv'
const SECRET_LETTERS = 32
const CHECK_LETTERS = 8

const toModhex = (hex: string): string =>
  hex.replace(/./g, (digit) => MODHEX_ALPHABET.charAt(Number.parseInt(digit, 16)))

function formatKey(secret: string): string {
  const checksum = toModhex(hash('sha256', `check ${secret}`).slice(0, CHECK_LETTERS))
  return `${secret}${checksum}`.replace(/.{5}(?=.)/g, '$&-')
}

export const newRecoveryKey = (): string =>
  formatKey(toModhex(randomBytes(SECRET_LETTERS / 2).toString('hex')))

/** Derives the JWK key pair from a recovery key, ignoring case and non-letters. @throws EncryptionError */
export function deriveRecoveryKeyPair(input: string): {
  readonly publicHalf: string
  readonly privateHalf: string
} {
  const letters = input.toLowerCase().replace(/[^a-z]/g, '')
  const secret = letters.slice(0, SECRET_LETTERS)
  if (formatKey(secret).replaceAll('-', '') !== letters) {
    throw new EncryptionError(
      'the recovery key is invalid, or has a typing error',
      `a recovery key consists of eight groups of five letters from ${MODHEX_ALPHABET}`,
    )
  }

  const curve = createECDH('prime256v1')
  const d = hash('sha256', `key ${secret}`, 'buffer')
  curve.setPrivateKey(d)
  const point = curve.getPublicKey()
  const jwk = {
    kty: 'EC',
    crv: 'P-256',
    x: point.toString('base64url', 1, 33),
    y: point.toString('base64url', 33),
  }

  return {
    publicHalf: JSON.stringify(jwk),
    privateHalf: JSON.stringify({ ...jwk, d: d.toString('base64url') }),
  }
}

/** Returns a short fingerprint that tells an operator which recovery key a machine needs. */
export const recoveryKeyFingerprint = (publicKey: string): string => hash('sha256', publicKey).slice(0, 6)
