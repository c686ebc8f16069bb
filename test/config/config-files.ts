/** Creates a test's configuration files in a temporary directory. */

import { createHash } from 'node:crypto'
import { chmodSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect } from 'vitest'
import {
  ConfigError,
  type ConfigInputs,
  type ConfigIssue,
  type NodeConfig,
  readConfig,
} from '../../src/config.ts'
import { encodeToken, makeToken } from '../../src/core/base/token.ts'
import { putFile, testDirectory } from '../directories.ts'

const secret = createHash('sha256').update('a secret of the tests').digest()

export const tokenFor = (expect: number | null, network = 'shop-12'): string =>
  encodeToken(makeToken(new Uint8Array(secret), expect, network, null))

export const TOKEN = tokenFor(3)

const KEY = 'abcdefghijklmnopqrstuvwxyz0123456789ABCDEFG'
const LARGEST_INTERVAL = '9223372036854775807'

/** A decoded EdgeVPN token in the format that `kairosctl generate-token` produces. */
export const EDGEVPN_YAML = `otp:
  dht: {interval: ${LARGEST_INTERVAL}, key: ${KEY}, length: 43}
  crypto: {interval: ${LARGEST_INTERVAL}, key: ${KEY.toUpperCase()}, length: 43}
room: ${KEY.slice(1)}r
rendezvous: ${KEY.slice(2)}rv
mdns: ${KEY.slice(1)}m
max_message_size: 20971520
`
export const EDGEVPN = Buffer.from(EDGEVPN_YAML).toString('base64')

export interface Files {
  readonly directory: string
  path(name: string): string
  /** Writes a file and its parent directories. The default mode is 0600. */
  write(name: string, text: string | Uint8Array, mode?: number): string
  chmod(name: string, mode: number): void
  remove(): void
}

export const makeFiles = (): Files => filesIn(mkdtempSync(join(tmpdir(), 'muster-config-')))

function filesIn(directory: string): Files {
  // A file counts as world-readable only if other users can also enter its directory.
  chmodSync(directory, 0o755)
  const path = (name: string): string => join(directory, name)
  return {
    directory,
    path,
    write: (name, text, mode = 0o600) => putFile(path(name), text, mode),
    chmod: (name, mode) => chmodSync(path(name), mode),
    remove: () => rmSync(directory, { recursive: true }),
  }
}

/** Returns file helpers for a temporary directory that belongs to the current test. */
export const testFiles = (): Files => filesIn(testDirectory())

export const read = (files: readonly string[], more: Partial<ConfigInputs> = {}): NodeConfig =>
  readConfig({ files, env: {}, flags: {}, ...more })

/** Returns the configuration errors, and throws if there are none. */
export function errorsOf(files: readonly string[], more: Partial<ConfigInputs> = {}): readonly ConfigIssue[] {
  try {
    read(files, more)
  } catch (error) {
    if (error instanceof ConfigError) return error.faults
    throw error
  }
  throw new Error('the configuration has no fault')
}

/** Formats an error as `line key: message`. */
export const short = ({ line, key, message }: ConfigIssue): string =>
  `${line ?? '-'} ${key ?? '-'}: ${message}`

/** Matches a formatted error at `line key` whose message has these facts, as whole words and in this order. */
export function errorAt(location: string, ...facts: string[]): unknown {
  const quoted = (text: string): string => text.replace(/\W/g, '\\$&')
  const rest = facts.map((fact) => `.*(?<!\\w)${quoted(fact)}(?!\\w)`).join('')
  return expect.stringMatching(new RegExp(`^${quoted(location)}: ${rest}`))
}

/** Builds a minimal configuration with additional lines below `muster:`. */
export const muster = (...lines: readonly string[]): string =>
  [
    'muster:',
    `  token: ${TOKEN}`,
    '  distribution: {kind: etcd}',
    ...lines.map((line) => `  ${line}`),
    '',
  ].join('\n')
