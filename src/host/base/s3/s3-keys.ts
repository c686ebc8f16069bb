/**
 * Reads S3 keys in any common form: two plain lines, what AWS' tools write (`~/.aws/credentials`, `aws
 * configure export-credentials`, `aws iam create-access-key`), or the CSV of AWS' console.
 */
import { readFileSync, statSync } from 'node:fs'
import { parse } from 'csv-parse/sync'
import { errorText } from '../../../core/base/error-text.ts'
import { decodeText } from '../files/text-encoding.ts'

export interface S3Keys {
  readonly id: string
  readonly secret: string
  readonly sessionToken: string | null
}

const BYTES_MAX = 256 * 1024

/** An AWS profile's settings by normalised name, such as `accesskeyid`, because each tool spells names differently. */
type Values = ReadonlyMap<string, string>
interface Profile {
  readonly name: string | null
  readonly values: Values
}

/** Reads the S3 keys without caching, because users rotate them. Errors never quote the file's content. */
export const readKeys = (path: string): S3Keys => parseKeys(textOf(path), path).keys

export const keysWarning = (path: string): string | null => parseKeys(textOf(path), path).warning

/** Only AWS' temporary keys have IDs that begin with ASIA. */
export const isTemporary = ({ id, sessionToken }: S3Keys): boolean =>
  sessionToken !== null || id.startsWith('ASIA')

/** Identifies a key by the last four characters of its ID, as `aws configure list` does. */
export const keyIdEnd = ({ id }: S3Keys): string => `…${id.slice(-4)}`

interface ParsedKeys {
  readonly keys: S3Keys
  readonly profile: string | null
  /** Set if a session token is missing, or if the choice of the profile is a guess. */
  readonly warning: string | null
}

/** @param wanted the profile to use if the file has it. Otherwise the first profile with keys is used. */
export function parseKeys(text: string, path: string, wanted?: string): ParsedKeys {
  const all = parseJson(text) ?? parseCsv(text) ?? parseAssignments(text)
  const withKeys = all.filter(({ values }) => keysOf(values) !== null)
  const isNamed = wanted !== undefined && wanted !== 'default'
  // A default profile often has only a region, and must not hide the file's keys.
  const chosen = (isNamed ? all : withKeys).findLast(({ name }) => name === wanted)
  if (isNamed && chosen === undefined && withKeys.length > 1) {
    throw new Error(`${path} lacks the profile ${wanted}, which AWS_PROFILE names`)
  }
  const { name, keys } = chosen
    ? firstWithKeys([chosen], `the profile ${wanted} of ${path}`)
    : firstWithKeys(all, path)

  const result = (warning: string | null): ParsedKeys => ({ keys, profile: name, warning })
  if (isTemporary(keys) && keys.sessionToken === null) {
    return result(`${path} has a key that AWS accepts only with its aws_session_token, which is missing`)
  }
  if (chosen !== undefined || name === null) return result(null)
  if (isNamed) return result(`${path} lacks the profile ${wanted}, so muster uses its only key: ${name}`)
  if (withKeys.length === 1 || name === 'default') return result(null)
  return result(`${path} has the keys of ${withKeys.length} profiles, and muster uses the first: ${name}`)
}

function textOf(path: string): string {
  const { text } = decodeText(bytesOf(path))
  if (text === null) throw new Error(`${path} is not a text file`)
  return text
}

function bytesOf(path: string): Buffer {
  try {
    const found = statSync(path)
    if (found.isFile() && found.size <= BYTES_MAX) return readFileSync(path)
  } catch (error) {
    throw new Error(`the S3 keys cannot be read: ${errorText(error)}`, { cause: error })
  }
  throw new Error(`${path} is not an S3 credentials file`)
}

function keysOf(values: Values): S3Keys | null {
  const id = values.get('accesskeyid')
  const secret = values.get('secretaccesskey')
  if (id === undefined || secret === undefined) return null
  return { id, secret, sessionToken: values.get('sessiontoken') ?? null }
}

function firstWithKeys(profiles: readonly Profile[], path: string): { name: string | null; keys: S3Keys } {
  for (const { name, values } of profiles) {
    const keys = keysOf(values)
    if (keys !== null) return { name, keys }
  }

  const has = (pattern: RegExp): boolean =>
    profiles.some(({ values }) => [...values.keys()].some((name) => pattern.test(name)))

  if (has(/^(sso|rolearn|credentialprocess|loginsession)/)) {
    throw new Error(
      `${path} configures SSO, a role or a credential process, but muster needs a static access key`,
    )
  }
  const lacking = has(/^accesskeyid$/) ? [] : ['aws_access_key_id']
  if (!has(/^secretaccesskey$/)) lacking.push('aws_secret_access_key')
  throw new Error(`${path} lacks ${lacking.join(' and ')}`)
}

const normaliseName = (name: string): string =>
  name
    .toLowerCase()
    .replace(/[^a-z]/g, '')
    .replace(/^aws/, '')

/** Parses JSON credentials, either at the top level or under `Credentials` or `AccessKey`. */
function parseJson(text: string): Profile[] | null {
  if (!/^\s*\{/.test(text)) return null
  try {
    const whole = JSON.parse(text)
    // Some tools write a null or empty SessionToken for a permanent key.
    const values = Object.entries(whole.Credentials ?? whole.AccessKey ?? whole).filter(([, value]) => value)
    return [
      { name: null, values: new Map(values.map(([name, value]) => [normaliseName(name), String(value)])) },
    ]
  } catch {
    return null
  }
}

const SEPARATOR = /[,;\t]/

/** Parses CSV with the header `Access key ID,Secret access key`. Spreadsheets may use semicolons or tabs. */
function parseCsv(text: string): Profile[] | null {
  const lines = text.split(/\r?\n/)
  const start = lines.findIndex((line) => {
    const names = line.split(SEPARATOR).map(normaliseName)
    return names.length > 1 && names.includes('accesskeyid')
  })
  const delimiter = SEPARATOR.exec(lines[start] ?? '')?.[0]
  if (delimiter === undefined) return null
  const [row = {}] = parse<Record<string, string>>(lines.slice(start).join('\n'), {
    delimiter,
    columns: (names: string[]) => names.map(normaliseName),
    to: 1,
    trim: true,
    relax_quotes: true,
    relax_column_count: true,
    skip_empty_lines: true,
    // The parser's errors quote the file's content.
    skip_records_with_error: true,
  })
  return [{ name: null, values: new Map(Object.entries(row).filter(([, value]) => value !== '')) }]
}

/** Matches `name = value`, `NAME: value`, `export NAME="value"` and the equivalents in Windows shells. */
const LINE = /^\s*(?:(?:export|set -gx|set)\s+|\$env:)?([\w-]+)(?:\s*[=:]\s*|\s+)(.*)$/i

/** Matches `export NAME OTHER_NAME`, which assigns nothing. */
const BARE_EXPORT = /^\s*export\s[^=]*$/

/** As in a shell, the last assignment of a variable counts, and an empty value or `unset` removes it. */
function parseAssignments(text: string): Profile[] {
  const profiles: { name: string | null; values: Map<string, string> }[] = [{ name: null, values: new Map() }]
  for (const line of text.split('\n')) {
    if (BARE_EXPORT.test(line)) continue
    const section = /^\s*\[\s*(?:profile\s+)?(.*?)\s*\]/.exec(line)?.[1]
    if (section !== undefined) profiles.push({ name: section, values: new Map() })
    const [, name = '', rawValue = ''] = section === undefined ? (LINE.exec(line) ?? []) : []
    const value = unquoted(rawValue)
    const { values } = profiles.at(-1) ?? { values: new Map() }
    if (name === 'unset') for (const each of rawValue.split(/\s+/)) values.delete(normaliseName(each))
    else if (value === '') values.delete(normaliseName(name))
    else values.set(normaliseName(name), value)
  }
  return profiles
}

/** Strips quotes and a trailing comment or semicolon from a value. S3 keys contain no spaces. */
function unquoted(text: string): string {
  const [, quoted] = /^\s*(?:"([^"]*)"|'([^']*)')/.exec(text)?.filter((part) => part !== undefined) ?? []
  return quoted ?? /^\s*(\S+)\s*(?:[#;].*)?$/.exec(text)?.[1] ?? ''
}
