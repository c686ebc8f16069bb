/** Recognizes the formats in which people keep encrypted files in Git. */
import { isUtf8 } from 'node:buffer'
import { isRecord, jsonOrNull } from './json.ts'
import { decodeInstalledFile } from './text-encoding.ts'

export interface EncryptionTool {
  readonly name: string
  /** How the user gets the plain file. */
  readonly hint: string
}

const switchToSopsHint = (command: string): string =>
  `decrypt it with \`${command}\`, and encrypt it with SOPS instead`

export const GIT_CRYPT: EncryptionTool = {
  name: 'git-crypt',
  hint: 'run `git-crypt unlock` in the repository',
}
export const ANSIBLE_VAULT: EncryptionTool = {
  name: 'Ansible Vault',
  hint: switchToSopsHint('ansible-vault decrypt'),
}
const OPENPGP: EncryptionTool = {
  name: 'OpenPGP (GnuPG, git-secret or BlackBox)',
  hint: switchToSopsHint('gpg --decrypt'),
}

/** Each tool with the pattern that its files begin with. */
const SIGNATURES: readonly (readonly [start: RegExp, tool: EncryptionTool])[] = [
  [/^\0GITCRYPT\0/, GIT_CRYPT],
  [/^\$ANSIBLE_VAULT;/, ANSIBLE_VAULT],
  [
    /^(age-encryption\.org\/v1|-----BEGIN AGE ENCRYPTED FILE-----)/,
    { name: 'age', hint: switchToSopsHint('age --decrypt') },
  ],
  [/^-----BEGIN PGP MESSAGE-----/, OPENPGP],
  [
    /^(Salted__|U2FsdGVkX1)/,
    { name: 'OpenSSL or transcrypt', hint: 'run `transcrypt` in the repository, or use `openssl enc -d`' },
  ],
  [
    /^# STRONGBOX ENCRYPTED RESOURCE/,
    { name: 'Strongbox', hint: 'add the key to your Strongbox keyring, and check the file out again' },
  ],
]

/** The first byte of a binary OpenPGP message: the header of a packet with an encrypted session key (RFC 9580, 4.2). */
const OPENPGP_HEADERS: readonly number[] = [0x84, 0x85, 0x8c, 0xc1, 0xc3]
const HEADER_BYTES = 256

/** Returns the tool other than SOPS that has encrypted the whole file, or null. */
export function detectNonSopsEncryption(bytes: Uint8Array): EncryptionTool | null {
  const header = Buffer.from(bytes.subarray(0, HEADER_BYTES))
  const headerTexts = [header.toString('latin1'), decodeInstalledFile(header).text?.trimStart() ?? '']

  const signature = SIGNATURES.find(([pattern]) => headerTexts.some((start) => pattern.test(start)))
  if (signature !== undefined) return signature[1]
  return OPENPGP_HEADERS.includes(bytes[0] ?? 0) && !isUtf8(bytes) ? OPENPGP : null
}

/** A part of a file that `sops` decrypts in one run, or that is not encrypted. */
export interface SopsPart {
  readonly text: string
  /** The value for `sops --input-type`, or null if the part is not encrypted. */
  readonly format: 'yaml' | 'json' | 'binary' | 'dotenv' | 'ini' | null
  /** The part's encrypted checksum. All YAML documents of one encrypted file have the same checksum. */
  readonly mac: string | null
}

const YAML_MAC = /^ +mac: +["']?(ENC\[AES256_GCM,[^\]\n]*\])/m
const BEFORE_SEPARATOR = /^(?=---(?:\s|$))/m
/** sops-secrets-operator decrypts objects of this kind inside the cluster, so they must stay encrypted. */
export const DECRYPTED_IN_CLUSTER = 'SopsSecret'

/** Splits a text into the files that SOPS has encrypted and the rest. Several files may have been concatenated. */
export function splitSopsParts(text: string): SopsPart[] {
  if (!text.includes('ENC[AES256_GCM,')) return [{ text, format: null, mac: null }]
  if (/^sops_mac=ENC\[/m.test(text)) return [{ text, format: 'dotenv', mac: null }]
  if (/^\[sops\]$/m.test(text) && /^mac *= *ENC\[/m.test(text)) return [{ text, format: 'ini', mac: null }]

  const parts: SopsPart[] = []
  for (const part of text.split(BEFORE_SEPARATOR).map(classifyDocument)) {
    const previousPart = parts.at(-1)
    if (previousPart?.mac === part.mac) {
      parts.splice(-1, 1, { ...previousPart, text: previousPart.text + part.text })
    } else {
      parts.push(part)
    }
  }
  return parts
}

export const hasSopsPart = (text: string): boolean =>
  splitSopsParts(text).some(({ format }) => format !== null)

/** Returns the name of the tool that has encrypted the file or one of its documents, or null. */
export const detectEncryption = (bytes: Uint8Array): string | null =>
  detectNonSopsEncryption(bytes)?.name ?? (hasSopsPart(decodeInstalledFile(bytes).text ?? '') ? 'SOPS' : null)

function classifyDocument(text: string): SopsPart {
  const plainPart = { text, format: null, mac: null }
  const json = text.replace(/^---.*/, '')
  const value = jsonOrNull(json)

  if (isRecord(value)) {
    const { sops, ...content } = value
    if (!isRecord(sops) || typeof sops.mac !== 'string' || content.kind === DECRYPTED_IN_CLUSTER) {
      return plainPart
    }
    const isBinary = Object.keys(content).length === 1 && typeof content.data === 'string'
    return { text: json, format: isBinary ? 'binary' : 'json', mac: sops.mac }
  }

  const metadataStart = text.search(/^sops:/m)
  const mac = metadataStart < 0 ? undefined : YAML_MAC.exec(text.slice(metadataStart))?.[1]
  const kind = /^kind: +["']?(\w+)/m.exec(text)?.[1]
  return mac === undefined || kind === DECRYPTED_IN_CLUSTER ? plainPart : { text, format: 'yaml', mac }
}
