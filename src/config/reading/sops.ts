/** Decrypts a user's file with the `sops` binary and the user's own keys. The result exists only in memory. */

import { stripVTControlCharacters } from 'node:util'
import type { Explanation } from '../../core/base/problem.ts'
import {
  detectNonSopsEncryption,
  type EncryptionTool,
  hasSopsPart,
  type SopsPart,
  splitSopsParts,
} from '../../host/base/files/encrypted-file.ts'
import { decodeInstalledFile, decodeText } from '../../host/base/files/text-encoding.ts'
import { type ProgramOutcome, runProgramSync } from '../../host/base/run-program.ts'

export type Environment = Readonly<Record<string, string | undefined>>

/** Why a file cannot be used. The message continues a sentence that begins with the file's name. */
export type DecryptionFailure = Explanation

export interface DecryptOptions {
  /** The environment in which `sops` finds the user's keys. Null refuses SOPS files too. */
  readonly env: Environment | null
  /** Skips the check of the whole file, because kustomize has rewritten it. Each value is still authenticated. */
  readonly isRewritten?: true
}

/** Leaves time to type a passphrase or to touch a hardware key. */
const SOPS_TIMEOUT_MS = 5 * 60_000
const SOPS_EXIT_CODES = {
  damagedValue: 25,
  wrongMac: 51,
  notExecutable: 126,
  notFound: 127,
  noKey: 128,
} as const
const REASON_LENGTH_MAX = 1_500

export const encryptedWith = ({ name, hint }: EncryptionTool): DecryptionFailure => ({
  message: `is encrypted with ${name}, which muster cannot decrypt`,
  hint,
})

const SOPS_NOT_ALLOWED: DecryptionFailure = {
  message: 'is encrypted with SOPS, and a machine’s configuration or image cannot contain encrypted files',
  hint: 'once the cluster runs, pass the file to `muster app apply` or `muster config apply`, which decrypt it with your keys',
}

/** Returns the decrypted content, or `bytes` itself if the file is not encrypted. */
export function decrypt(bytes: Buffer, options: DecryptOptions): Buffer | DecryptionFailure {
  const tool = detectNonSopsEncryption(bytes)
  if (tool !== null) return encryptedWith(tool)

  // A configuration file has more valid encodings than other files, and its ciphertext must not pass as plain text.
  const text = decodeText(bytes).text ?? decodeInstalledFile(bytes).text
  if (text === null || !hasSopsPart(text)) return bytes
  if (options.env === null) return SOPS_NOT_ALLOWED

  const contents: Buffer[] = []
  for (const part of splitSopsParts(text)) {
    const content = part.format === null ? Buffer.from(part.text) : runSops(part, options)
    if ('hint' in content) return content
    if (contents.length > 0 && part.format !== null) contents.push(Buffer.from('---\n'))
    contents.push(content)
  }

  // The content may itself be an encrypted file.
  return decrypt(Buffer.concat(contents), options)
}

function runSops(
  { text, format }: SopsPart,
  { env, isRewritten }: DecryptOptions,
): Buffer | DecryptionFailure {
  const flags = [
    `--input-type=${format}`,
    `--output-type=${format}`,
    ...(isRewritten ? ['--ignore-mac'] : []),
  ]
  // sops before 3.10 reads only named files, and cannot open /dev/stdin if it is one of Node's sockets. `cat` turns the
  // socket into a pipe.
  const script = 'command -p cat | sops --decrypt "$@" /dev/stdin'
  const outcome = runProgramSync('/bin/sh', ['-c', script, 'sh', ...flags], {
    env: env ?? {},
    input: text,
    timeoutMs: SOPS_TIMEOUT_MS,
  })

  if (!outcome.ok) return describeSopsFailure(outcome)
  if (format !== 'yaml') return outcome.output
  // sops turns an empty YAML document into an empty map, which is not a Kubernetes object.
  return Buffer.from(outcome.output.toString().replace(/^\{\}$/gm, ''))
}

/** Quotes sops only about keys, because its other errors can quote the file's values. */
function describeSopsFailure({ exitCode, stderr, isTimedOut }: ProgramOutcome): DecryptionFailure {
  const failure = (reason: string, hint: string): DecryptionFailure => ({
    message: `is encrypted with SOPS, and ${reason}`,
    hint,
  })

  switch (exitCode) {
    case SOPS_EXIT_CODES.notExecutable:
    case SOPS_EXIT_CODES.notFound:
      return failure('sops is not on the PATH', 'install sops from https://getsops.io')
    case SOPS_EXIT_CODES.noKey:
      return failure(
        `sops has no key that decrypts it:\n${keyErrors(stderr)}`,
        'provide the key as for `sops decrypt`, for example in SOPS_AGE_KEY_FILE; sudo uses root’s keys and drops such variables',
      )
    case SOPS_EXIT_CODES.damagedValue:
    case SOPS_EXIT_CODES.wrongMac:
      return failure(
        'was changed after it was encrypted',
        'restore the file from Git, and change it only with `sops edit`',
      )
    default:
      return failure(
        isTimedOut ? 'sops did not finish within 5 minutes' : `sops failed with the exit code ${exitCode}`,
        'run `sops decrypt` on the file to see the reason',
      )
  }
}

/** Keeps the list of keys from sops' error, without the general sentences before and after the list. */
function keyErrors(stderr: string): string {
  const text = stripVTControlCharacters(stderr)
  const keyList = /^Group 0[\s\S]*?(?=^Recovery failed)/m.exec(text)?.[0] ?? text
  return keyList
    .replace(/\n\s*\n/g, '\n')
    .trim()
    .slice(0, REASON_LENGTH_MAX)
}
