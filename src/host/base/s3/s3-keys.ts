/**
 * Reads S3 keys in any common form: two plain lines, what AWS' tools write (`~/.aws/credentials`, `aws
 * configure export-credentials`, `aws iam create-access-key`), or the CSV of AWS' console.
 */
import { readFileSync, statSync } from 'node:fs'
import { parse } from 'csv-parse/sync'
import { errorText } from '../../../core/base/error-text.ts'
import { decodeInstalledFile } from '../files/text-encoding.ts'

export interface S3Keys {
  readonly id: string
  readonly secret: string
  readonly sessionToken: string | null
}

const FILE_BYTES_MAX = 256 * 1024

/** An AWS profile's settings by normalised name, such as `accesskeyid`, because each tool spells names differently. */
type ProfileValues = ReadonlyMap<string, string>
interface Profile {
  readonly name: string | null
  readonly values: ProfileValues
}

/** Reads the S3 keys without caching, because users rotate them. Errors never quote the file's content. */
export const readS3Keys = (path: string): S3Keys => parseS3Keys(readKeysText(path), path).keys

export const s3KeysWarning = (path: string): string | null => parseS3Keys(readKeysText(path), path).warning

/** Only AWS' temporary keys have IDs that begin with ASIA. */
export const isTemporaryKey = ({ id, sessionToken }: S3Keys): boolean =>
  sessionToken !== null || id.startsWith('ASIA')

/** Identifies a key by the last four characters of its ID, as `aws configure list` does. */
export const formatKeyIdSuffix = ({ id }: S3Keys): string => `…${id.slice(-4)}`

interface ParsedKeys {
  readonly keys: S3Keys
  readonly profile: string | null
  /** Set if a session token is missing, or if the choice of the profile is a guess. */
  readonly warning: string | null
}

/** @param desiredProfile the profile to use if the file has it. Otherwise the first profile with keys is used. */
export function parseS3Keys(text: string, path: string, desiredProfile?: string): ParsedKeys {
  const profiles = parseJson(text) ?? parseCsv(text) ?? parseAssignments(text)
  const profilesWithKeys = profiles.filter(({ values }) => parseKeyValues(values) !== null)
  const isNamed = desiredProfile !== undefined && desiredProfile !== 'default'

  // A default profile often has only a region, and must not hide the file's keys.
  const chosenProfile = (isNamed ? profiles : profilesWithKeys).findLast(
    ({ name }) => name === desiredProfile,
  )
  if (isNamed && chosenProfile === undefined && profilesWithKeys.length > 1) {
    throw new Error(`${path} lacks the profile ${desiredProfile}, which AWS_PROFILE names`)
  }

  const { name, keys } = chosenProfile
    ? firstProfileWithKeys([chosenProfile], `the profile ${desiredProfile} of ${path}`)
    : firstProfileWithKeys(profiles, path)

  const resultWith = (warning: string | null): ParsedKeys => ({ keys, profile: name, warning })
  if (isTemporaryKey(keys) && keys.sessionToken === null) {
    return resultWith(`${path} has a key that AWS accepts only with its aws_session_token, which is missing`)
  }

  if (chosenProfile !== undefined || name === null) return resultWith(null)
  if (isNamed) {
    return resultWith(`${path} lacks the profile ${desiredProfile}, so muster uses its only key: ${name}`)
  }
  if (profilesWithKeys.length === 1 || name === 'default') return resultWith(null)
  return resultWith(
    `${path} has the keys of ${profilesWithKeys.length} profiles, and muster uses the first: ${name}`,
  )
}

function readKeysText(path: string): string {
  const { text } = decodeInstalledFile(readKeysFile(path))
  if (text === null) throw new Error(`${path} is not a text file`)
  return text
}

function readKeysFile(path: string): Buffer {
  try {
    const stats = statSync(path)
    if (stats.isFile() && stats.size <= FILE_BYTES_MAX) return readFileSync(path)
  } catch (error) {
    throw new Error(`the S3 keys cannot be read: ${errorText(error)}`, { cause: error })
  }
  throw new Error(`${path} is not an S3 credentials file`)
}

function parseKeyValues(values: ProfileValues): S3Keys | null {
  const id = values.get('accesskeyid')
  const secret = values.get('secretaccesskey')
  if (id === undefined || secret === undefined) return null
  return { id, secret, sessionToken: values.get('sessiontoken') ?? null }
}

function firstProfileWithKeys(
  profiles: readonly Profile[],
  path: string,
): { name: string | null; keys: S3Keys } {
  for (const { name, values } of profiles) {
    const keys = parseKeyValues(values)
    if (keys !== null) return { name, keys }
  }

  const hasSetting = (pattern: RegExp): boolean =>
    profiles.some(({ values }) => [...values.keys()].some((name) => pattern.test(name)))

  if (hasSetting(/^(sso|rolearn|credentialprocess|loginsession)/)) {
    throw new Error(
      `${path} configures SSO, a role or a credential process, but muster needs a static access key`,
    )
  }

  const missingNames = hasSetting(/^accesskeyid$/) ? [] : ['aws_access_key_id']
  if (!hasSetting(/^secretaccesskey$/)) missingNames.push('aws_secret_access_key')
  throw new Error(`${path} lacks ${missingNames.join(' and ')}`)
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
    const document = JSON.parse(text)
    // Some tools write a null or empty SessionToken for a permanent key.
    const values = Object.entries(document.Credentials ?? document.AccessKey ?? document).filter(
      ([, value]) => value,
    )
    return [
      { name: null, values: new Map(values.map(([name, value]) => [normaliseName(name), String(value)])) },
    ]
  } catch {
    return null
  }
}

const CSV_SEPARATOR = /[,;\t]/

/** Parses CSV with the header `Access key ID,Secret access key`. Spreadsheets may use semicolons or tabs. */
function parseCsv(text: string): Profile[] | null {
  const lines = text.split(/\r?\n/)
  const headerIndex = lines.findIndex((line) => {
    const names = line.split(CSV_SEPARATOR).map(normaliseName)
    return names.length > 1 && names.includes('accesskeyid')
  })
  const delimiter = CSV_SEPARATOR.exec(lines[headerIndex] ?? '')?.[0]
  if (delimiter === undefined) return null

  const [row = {}] = parse<Record<string, string>>(lines.slice(headerIndex).join('\n'), {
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
const ASSIGNMENT = /^\s*(?:(?:export|set -gx|set)\s+|\$env:)?([\w-]+)(?:\s*[=:]\s*|\s+)(.*)$/i

/** Matches `export NAME OTHER_NAME`, which assigns nothing. */
const BARE_EXPORT = /^\s*export\s[^=]*$/

/** As in a shell, the last assignment of a variable counts, and an empty value or `unset` removes it. */
function parseAssignments(text: string): Profile[] {
  const profiles: { name: string | null; values: Map<string, string> }[] = [{ name: null, values: new Map() }]
  for (const line of text.split('\n')) {
    if (BARE_EXPORT.test(line)) continue

    const section = /^\s*\[\s*(?:profile\s+)?(.*?)\s*\]/.exec(line)?.[1]
    if (section !== undefined) profiles.push({ name: section, values: new Map() })

    const [, name = '', rawValue = ''] = section === undefined ? (ASSIGNMENT.exec(line) ?? []) : []
    const value = unquoted(rawValue)
    const { values } = profiles.at(-1) ?? { values: new Map() }
    if (name === 'unset') {
      for (const unsetName of rawValue.split(/\s+/)) values.delete(normaliseName(unsetName))
    } else if (value === '') {
      values.delete(normaliseName(name))
    } else {
      values.set(normaliseName(name), value)
    }
  }
  return profiles
}

/** Strips quotes and a trailing comment or semicolon from a value. S3 keys contain no spaces. */
function unquoted(text: string): string {
  const [, quoted] = /^\s*(?:"([^"]*)"|'([^']*)')/.exec(text)?.filter((part) => part !== undefined) ?? []
  return quoted ?? /^\s*(\S+)\s*(?:[#;].*)?$/.exec(text)?.[1] ?? ''
}
