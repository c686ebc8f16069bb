/** Defines configuration errors, each with a location and a hint. Parsers append them to a list and return null. */
import { mayBeSecret } from './reading/secrecy.ts'

export interface ConfigLocation {
  /** The file's path, or null for flags, environment variables and missing values. */
  readonly file: string | null
  /** The line number, starting at 1. */
  readonly line: number | null
  /** A configuration key such as `muster.vpn.cidr`, an environment variable, or a flag. */
  readonly key: string | null
}

export interface ConfigIssue extends ConfigLocation {
  readonly message: string
  readonly hint: string
  /** Identifies the errors that code acts on. */
  readonly kind?: 'missing-file' | 'unknown-key' | 'other-provider'
  /** For an unknown key, the key that was probably meant. */
  readonly meant?: string
}

export class ConfigError extends Error {
  override readonly name = 'ConfigError'
  readonly code = 'MUSTER_E_CONFIG'
  /** All errors that were found in the configuration. */
  readonly faults: readonly ConfigIssue[]
  readonly hint: string

  constructor(faults: readonly ConfigIssue[]) {
    super(faults.map(formatIssueWithHint).join('\n'))
    this.faults = faults
    this.hint = faults[0]?.hint ?? ''
  }
}

/** The maximum number of unknown keys to report. A file meant for another program may have thousands. */
export const REPORTED_KEYS_MAX = 20

export const NO_LOCATION: ConfigLocation = { file: null, line: null, key: null }

export function formatLocation({ file, line, key }: ConfigLocation): string {
  const position = file === null || line === null ? file : `${file}:${line}`
  return [position, key].filter((part) => part !== null).join(': ')
}

export const formatIssueLine = (error: ConfigIssue): string =>
  `${formatLocation(error)}: ${error.message}; ${error.hint}`

function formatIssueWithHint(error: ConfigIssue): string {
  const location = formatLocation(error)
  return `${location}${location === '' ? '' : ': '}${error.message}\n  hint: ${error.hint}`
}

/** Formats a value for an error message. Possible secrets are hidden, because any key may hold one by mistake. */
export function describeValue(value: unknown): string {
  if (value === undefined) return 'nothing'
  if (typeof value === 'string') {
    return mayBeSecret(value) ? `a string of ${value.length} characters` : JSON.stringify(value)
  }
  if (Array.isArray(value)) return 'a list'
  return typeof value === 'object' && value !== null ? 'a map' : String(value)
}

/** Formats a key path and hides possible secrets, because a misplaced secret can be parsed as a key. */
export function formatKeyPath(path: readonly PropertyKey[]): string {
  return path
    .map(String)
    .map((part) => (mayBeSecret(part) ? '…' : part))
    .join('.')
}
