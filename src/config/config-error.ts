/** Faults in a configuration, with place and cure. Readers add theirs to a list, and return null. */
import { mayBeSecret } from './reading/secrecy.ts'

export interface ConfigLocation {
  /** Null for flags, variables, and missing values. */
  readonly file: string | null
  /** From 1. */
  readonly line: number | null
  /** `muster.vpn.cidr`, a variable's name, or a flag. */
  readonly key: string | null
}

export interface ConfigIssue extends ConfigLocation {
  readonly message: string
  readonly hint: string
}

export class ConfigError extends Error {
  override readonly name = 'ConfigError'
  readonly code = 'MUSTER_E_CONFIG'
  readonly faults: readonly ConfigIssue[]
  readonly hint: string

  constructor(faults: readonly ConfigIssue[]) {
    super(faults.map(reasonText).join('\n'))
    this.faults = faults
    this.hint = faults[0]?.hint ?? ''
  }
}

/** Another program's file may have thousands. */
export const KEYS_TOLD = 20

export const NOWHERE: ConfigLocation = { file: null, line: null, key: null }

export function locationText({ file, line, key }: ConfigLocation): string {
  const where = file === null ? null : line === null ? file : `${file}:${line}`
  return [where, key].filter((part) => part !== null).join(': ')
}

export const errorLine = (fault: ConfigIssue): string =>
  `${locationText(fault)}: ${fault.message}; ${fault.hint}`

function reasonText(fault: ConfigIssue): string {
  const place = locationText(fault)
  return `${place}${place === '' ? '' : ': '}${fault.message}\n  hint: ${fault.hint}`
}

/** Any key may hold a secret by mistake. */
export function shown(value: unknown): string {
  if (value === undefined) return 'nothing'
  if (typeof value === 'string') {
    return mayBeSecret(value) ? `a string of ${value.length} characters` : JSON.stringify(value)
  }
  if (Array.isArray(value)) return 'a list'
  return typeof value === 'object' && value !== null ? 'a map' : String(value)
}

/** Without a key before the colon, a secret becomes the key. */
export function keyText(path: readonly PropertyKey[]): string {
  return path
    .map(String)
    .map((part) => (mayBeSecret(part) ? '…' : part))
    .join('.')
}
