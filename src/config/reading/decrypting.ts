/**
 * Lets a command decrypt the SOPS files that it reads as configuration. Everywhere else they are refused: a daemon lacks
 * the user's keys, and an image or a bundle would store the decrypted text.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { sha256Hex } from '../../host/base/files/checksum.ts'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { ConfigError } from '../config-error.ts'
import { decryptedValues, redactValues } from '../manifest/ciphertext.ts'
import { type DecryptionFailure, decrypt, type Environment } from './sops.ts'

interface DecryptionScope {
  readonly env: Environment
  /** The results by the checksum of the file, so that sops asks for a passphrase only once. */
  readonly results: Map<string, Buffer | DecryptionFailure>
  readonly secrets: string[]
}

const scopes = new AsyncLocalStorage<DecryptionScope>()

/**
 * Calls `read`, during which configuration files, and the files that they name, are decrypted. A ConfigError does not
 * quote their values. The caller must keep `secrets`, the decrypted values, out of its other output.
 */
export function withDecryption<T>(
  env: Environment,
  read: () => T,
): { result: T; secrets: readonly string[] } {
  const scope: DecryptionScope = { env, results: new Map(), secrets: [] }
  try {
    return { result: scopes.run(scope, read), secrets: scope.secrets }
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error
    const redact = (text: string): string => redactValues(text, scope.secrets)
    throw new ConfigError(
      error.faults.map((issue) => ({ ...issue, message: redact(issue.message), hint: redact(issue.hint) })),
    )
  }
}

/** Returns a file's decrypted content, or `bytes` itself if the file is not encrypted. */
export function decryptIfEncrypted(bytes: Buffer): Buffer | DecryptionFailure {
  const scope = scopes.getStore()
  if (scope === undefined) return decrypt(bytes, { env: null })

  const checksum = sha256Hex(bytes)
  const result = scope.results.get(checksum) ?? decrypt(bytes, scope)
  if (result === bytes) return bytes

  scope.results.set(checksum, result)
  if (!('hint' in result)) {
    scope.secrets.push(...decryptedValues(decodeText(bytes).text ?? '', decodeText(result).text ?? ''))
  }
  return result
}

/** Returns the values that the current call of `withDecryption` has decrypted. */
export const decryptedSoFar = (): readonly string[] => scopes.getStore()?.secrets ?? []
