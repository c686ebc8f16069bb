/**
 * Reads S3 keys in any common form: two plain lines, what AWS' tools write (`~/.aws/credentials`, `aws
 * configure export-credentials`, `aws iam create-access-key`), or the CSV of AWS' console.
 */
import { readFileSync, statSync } from 'node:fs'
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

/** Parses a credentials file. There is a warning if a session token is missing or the choice of profile is ambiguous. */
export function parseKeys(text: string, path: string): { keys: S3Keys; warning: string | null } {
  const all = parseJson(text) ?? parseCsv(text) ?? parseAssignments(text)
  const first = firstWithKeys(all, path)
  return { keys: first.keys, warning: warningOn(all, first, path) }
}

function warningOn(
  all: readonly Profile[],
  { name, keys }: ReturnType<typeof firstWithKeys>,
  path: string,
): string | null {
  const profiles = all.filter(({ values }) => keysOf(values) !== null)
  if (keys.id.startsWith('ASIA') && keys.sessionToken === null)
    return `${path} has a key that AWS accepts only with its aws_session_token, which is missing`
  return profiles.length < 2 || name === null || name === 'default'
    ? null
    : `${path} has the keys of ${profiles.length} profiles, and muster uses the first: ${name}`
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
  const [id, secret] = [values.get('accesskeyid'), values.get('secretaccesskey')]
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
  if (has(/^(sso|rolearn|credentialprocess|loginsession)/))
    throw new Error(
      `${path} configures SSO, a role or a credential process, but muster needs a static access key`,
    )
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
    const values = Object.entries(whole.Credentials ?? whole.AccessKey ?? whole)
    return [
      { name: null, values: new Map(values.map(([name, value]) => [normaliseName(name), String(value)])) },
    ]
  } catch {
    return null
  }
}

/** Parses CSV with the header `Access key ID,Secret access key`. Spreadsheets may use semicolons or tabs. */
function parseCsv(text: string): Profile[] | null {
  const lines = text.split('\n').filter((line) => line.trim() !== '')
  for (const [i, header] of lines.entries()) {
    const separator = /[,;\t]/.exec(header)?.[0] ?? ','
    const cells = (line = ''): string[] =>
      line.split(separator).map((cell) => cell.trim().replace(/^"(.*)"$/, '$1'))
    const names = cells(header).map(normaliseName)
    if (!names.includes('accesskeyid') || names.length < 2) continue
    const row = cells(lines[i + 1]).flatMap((value, at) =>
      value === '' ? [] : [[names[at] ?? '', value] as const],
    )
    return [{ name: null, values: new Map(row) }]
  }
  return null
}

/** Matches `name = value`, `NAME: value`, `export NAME="value"` and the equivalents in Windows shells. */
const LINE = /^\s*(?:(?:export|set -gx|set)\s+|\$env:)?([\w-]+)(?:\s*[=:]\s*|\s+)(.*)$/i

function parseAssignments(text: string): Profile[] {
  const profiles: { name: string | null; values: Map<string, string> }[] = [{ name: null, values: new Map() }]
  for (const line of text.split('\n')) {
    const section = /^\s*\[\s*(?:profile\s+)?(.*?)\s*\]/.exec(line)?.[1]
    if (section !== undefined) profiles.push({ name: section, values: new Map() })
    const [, name = '', rawValue = ''] = section === undefined ? (LINE.exec(line) ?? []) : []
    const value = unquoted(rawValue)
    const { values } = profiles.at(-1) ?? { values: new Map() }
    if (value !== '' && !values.has(normaliseName(name))) values.set(normaliseName(name), value)
  }
  return profiles
}

/** Strips quotes and a trailing comment or semicolon from a value. S3 keys contain no spaces. */
function unquoted(text: string): string {
  const [, quoted] = /^\s*(?:"([^"]*)"|'([^']*)')/.exec(text)?.filter((part) => part !== undefined) ?? []
  return quoted ?? /^\s*(\S+)\s*(?:[#;].*)?$/.exec(text)?.[1] ?? ''
}
