/** Collects secrets for log redaction, in every encoding that a program might print. */
import { readdir, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { base58btc } from 'multiformats/bases/base58'

/** Larger files are not scanned for secrets, because keys, tokens and kubeconfigs are smaller than this. */
const FILE_BYTES_MAX = 256 * 1024
/** The maximum number of files scanned for secrets. A server has about fifty. */
const FILES_MAX = 1_000
/** Words in credential files are redacted from logs only from this length, because shorter ones occur by chance. */
const WORD_LENGTH_MIN = 16

export function encodingsOfBytes(bytes: Uint8Array): string[] {
  const buffer = Buffer.from(bytes)
  const encoded = (['hex', 'base64', 'base64url'] as const).map((encoding) =>
    buffer.toString(encoding).replace(/=+$/, ''),
  )
  return [...encoded, base58btc.baseEncode(buffer), buffer.join(','), buffer.join(' ')]
}

export const encodingsOfText = (text: string): string[] => [
  text,
  encodeURIComponent(text),
  JSON.stringify(text).slice(1, -1),
  Buffer.from(text).toString('base64').replace(/=+$/, ''),
]

export async function readSecretsIn(locations: readonly string[]): Promise<string[]> {
  const words = new Set<string>()
  let fileCount = 0

  const scanPath = async (path: string): Promise<void> => {
    const stats = await stat(path).catch(() => null)
    if (stats?.isDirectory()) {
      for (const name of await readdir(path).catch(() => [])) await scanPath(join(path, name))
    } else if (stats?.isFile() && stats.size <= FILE_BYTES_MAX && fileCount < FILES_MAX) {
      fileCount += 1
      const text = await readFile(path, 'utf8').catch(() => '')
      for (const word of extractSecretStrings(text)) words.add(word)
    }
  }

  for (const location of locations) await scanPath(location)
  return [...words]
}

const CERTIFICATE = /-----BEGIN (?:CERTIFICATE|PUBLIC KEY)-----[\s\S]*?-----END [A-Z ]+-----/g
const PRIVATE_KEY = /-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----([\s\S]*?)-----END/g
/** Matches the kubeconfig fields that are not secret. */
const PUBLIC_FIELDS = /^[\s-]*(?:certificate-authority-data|client-certificate-data|server): .*$/gm

export function extractSecretStrings(text: string): string[] {
  const keys = [...text.matchAll(PRIVATE_KEY)].map(([, body = '']) => body)
  const otherText = text.replace(CERTIFICATE, '').replace(PRIVATE_KEY, '').replace(PUBLIC_FIELDS, '')
  const plainWords = otherText
    .split(/[\s"',:=(){}[\]]+/)
    .filter((word) => word.length >= WORD_LENGTH_MIN && !looksLikeName(word))

  // Kubeconfigs hold keys as base64-encoded PEM, which starts with `LS0t`. Redact the decoded keys from logs too.
  const decodedKeys = plainWords
    .filter((word) => word.startsWith('LS0t'))
    .map((word) => Buffer.from(word, 'base64').toString('utf8'))

  return [
    ...keys.flatMap((body) => body.split('\n').filter((line) => line.length >= WORD_LENGTH_MIN)),
    ...plainWords.flatMap((word) => [word, Buffer.from(word).toString('base64').replace(/=+$/, '')]),
    ...decodedKeys.flatMap(extractSecretStrings),
  ]
}

/** Whether a word from a credential file looks like a name or a path, and so should not be redacted from logs. */
const looksLikeName = (word: string): boolean =>
  /^[a-z._-]+$/i.test(word) || /^[a-z0-9]+(?:[.-][a-z0-9]+)+$/.test(word) || /^(?:\/[\w.-]+){2,}$/.test(word)
