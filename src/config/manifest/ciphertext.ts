/** Finds values that are still encrypted, and keeps decrypted values out of messages. */
import { REDACTED } from '../../core/base/redact.ts'
import {
  ANSIBLE_VAULT,
  DECRYPTED_IN_CLUSTER,
  detectEncryption,
  type EncryptionTool,
  GIT_CRYPT,
} from '../../host/base/files/encrypted-file.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { type ManifestIssue, storedDocuments } from './kubernetes-yaml.ts'

const SOPS: EncryptionTool = {
  name: 'SOPS',
  hint: 'keep the value in the whole file that sops wrote, with its `sops:` block, and pass that file to `muster app apply`',
}

/** The patterns of encrypted values that no app can use, each with its tool. */
const ENCRYPTED_VALUES: readonly (readonly [value: RegExp, tool: EncryptionTool])[] = [
  [/^ENC\[AES256_GCM,data:.*\]\s*$/, SOPS],
  [/^ENC\[(PKCS7|GPG),[^\]]*\]\s*$/, { name: 'eyaml', hint: 'decrypt the file with `eyaml decrypt`' }],
  [/^\0GITCRYPT\0/, GIT_CRYPT],
  [/^EJ\[1:.*\]$/, { name: 'EJSON', hint: 'decrypt the file with `ejson decrypt`' }],
]

/** Returns the strings and numbers in a parsed document, except in objects that the cluster decrypts itself. */
export function listScalars(document: unknown): string[] {
  // A set also iterates over the members that are added meanwhile, and visits an aliased value only once.
  const values = new Set([document])
  for (const value of values) {
    if (typeof value !== 'object' || value === null) continue
    if (isRecord(value) && value.kind === DECRYPTED_IN_CLUSTER) continue
    for (const inner of Object.values(value)) values.add(inner)
  }
  return [...values].filter((value) => typeof value === 'string' || typeof value === 'number').map(String)
}

/** Reports an encrypted value in a document of the YAML file `text`, which Kubernetes or Helm would use as it is. */
export function ciphertextError(value: unknown, text: string, file: string): ManifestIssue | null {
  const detectEncryptionTool = (scalar: string): EncryptionTool | undefined => {
    // Without Ansible's tag, the value is a whole vault file, which the app may decrypt itself.
    if (scalar.startsWith('$ANSIBLE_VAULT;') && text.includes('!vault')) return ANSIBLE_VAULT
    return ENCRYPTED_VALUES.find(([pattern]) => pattern.test(scalar))?.[1]
  }

  const tool = [...listScalars(value), ...decodedData(value).map(String)]
    .map(detectEncryptionTool)
    .find((candidate) => candidate !== undefined)
  if (tool === undefined) return null
  return { message: `${file} has a value that is still encrypted with ${tool.name}`, hint: tool.hint }
}

/** Returns the decoded `data` of a Secret, or `binaryData` of a ConfigMap. */
function decodedData(value: unknown): Buffer[] {
  if (!isRecord(value)) return []
  const encoded = value.kind === 'Secret' ? value.data : value.binaryData
  return listScalars(encoded).map((base64Text) => Buffer.from(base64Text, 'base64'))
}

/** Warns about an encrypted file inside a Secret or ConfigMap. It is no error, because the app may decrypt the file. */
export function embeddedFileWarnings(value: unknown, file: string): ManifestIssue[] {
  if (!isRecord(value) || (value.kind !== 'Secret' && value.kind !== 'ConfigMap')) return []

  const texts = listScalars(value.kind === 'Secret' ? value.stringData : value.data)
  const contents = [...decodedData(value), ...texts.map((text) => Buffer.from(text))]
  const tool = contents.map(detectEncryption).find((candidate) => candidate !== null)
  if (tool === undefined) return []

  return [
    {
      message: `${file} has a ${value.kind} that contains a file encrypted with ${tool}, which the app gets as it is`,
      hint: 'unless the app decrypts the file, put the plain file into a Secret, and encrypt that manifest with SOPS',
    },
  ]
}

/** Returns the values in a YAML text. In a file of another format, each line counts, without a leading `NAME=`. */
export function listValues(text: string): string[] {
  const documents = [...storedDocuments(text)]
  const isYaml = documents.every((document) => 'value' in document && typeof document.value === 'object')
  if (isYaml) return documents.flatMap((document) => ('value' in document ? listScalars(document.value) : []))
  return text.split('\n').map((line) => line.replace(/^[\w.-]+ *= *(?=[^=])/, '').trim())
}

/** Returns the values of a decrypted file that its encrypted form hides. */
export function decryptedValues(encrypted: string, decrypted: string): string[] {
  const visibleValues = new Set(listValues(encrypted))
  return [...new Set(listValues(decrypted))].filter((value) => value !== '' && !visibleValues.has(value))
}

/** A shorter value is redacted only in quotes, because it could also be part of an ordinary word. */
const UNQUOTED_LENGTH_MIN = 4

/** Redacts the values in a message, also where they are escaped, base64-encoded or split into lines. */
export function redactValues(message: string, values: readonly string[]): string {
  const spellings = values.flatMap((value) => [
    value,
    JSON.stringify(value).slice(1, -1),
    Buffer.from(value).toString('base64'),
    ...value.split('\n'),
  ])

  const patterns = [...new Set(spellings)]
    .filter((spelling) => spelling.trim() !== '')
    .sort((a, b) => b.length - a.length)
    .map((spelling) => {
      const literal = spelling.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')
      return spelling.length < UNQUOTED_LENGTH_MIN ? `(?<=["'])${literal}(?=["'])` : literal
    })

  return patterns.length === 0 ? message : message.replace(new RegExp(patterns.join('|'), 'g'), REDACTED)
}

/** Redacts the values in all strings of JSON data. */
export function redactedCopy(data: unknown, values: readonly string[]): unknown {
  if (values.length === 0) return data
  if (Array.isArray(data)) return data.map((item) => redactedCopy(item, values))
  if (isRecord(data)) {
    return Object.fromEntries(Object.entries(data).map(([key, value]) => [key, redactedCopy(value, values)]))
  }
  if (values.includes(String(data))) return REDACTED
  return typeof data === 'string' ? redactValues(data, values) : data
}
