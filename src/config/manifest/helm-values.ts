/** Checks Helm values files, and keeps track of those that muster has decrypted. */
import { isRecord } from '../../host/base/files/json.ts'
import { ciphertextError, listValues, redactValues } from './ciphertext.ts'
import { type ManifestIssue, storedDocuments, yamlDocuments } from './kubernetes-yaml.ts'
import { MANIFEST_WARNINGS_MAX, pasteError } from './read-manifest.ts'

/** Checks a values file. The error never quotes a value. */
export function helmValuesError(text: string, file: string): ManifestIssue | null {
  for (const document of yamlDocuments(text, file)) {
    if ('error' in document) return pasteError(text, file) ?? document.error
    if (document.value !== null && !isRecord(document.value)) {
      return (
        pasteError(text, file) ?? {
          message: `${file} is not a YAML map`,
          hint: 'write lines such as `replicaCount: 2`',
        }
      )
    }

    const encryptionError = ciphertextError(document.value, text, file)
    if (encryptionError !== null) return encryptionError
  }
  return null
}

/** Finds the mistakes that Helm accepts silently: repeated keys, and unusual spaces from copy and paste. */
export const helmValuesWarnings = (text: string, file: string): ManifestIssue[] =>
  [
    pasteError(text, file) ?? [],
    ...[...yamlDocuments(text, file)].map((document) => ('error' in document ? [] : document.warnings)),
  ]
    .flat()
    .slice(0, MANIFEST_WARNINGS_MAX)

export const hasValues = (files: readonly string[]): boolean =>
  files.some((text) =>
    [...storedDocuments(text)].some(
      (document) => 'error' in document || Object.keys(document.value ?? {}).length > 0,
    ),
  )

/**
 * The last line of a decrypted values file. It is stored with the values, so that later commands protect them too, such
 * as a rollback or an upgrade that keeps the values.
 */
const DECRYPTED_MARKER = '# Decrypted by muster.\n'

export const markDecrypted = (text: string): string =>
  `${text}${text.endsWith('\n') ? '' : '\n'}${DECRYPTED_MARKER}`

export const isDecrypted = (text: string): boolean => text.endsWith(DECRYPTED_MARKER)

export const listDecryptedValues = (files: readonly string[]): string[] =>
  files.filter(isDecrypted).flatMap(listValues)

/** Redacts an error of Helm, which can quote the values in these files. */
export const redactDecryptedValues = (message: string, files: readonly string[]): string =>
  redactValues(message, listDecryptedValues(files))
