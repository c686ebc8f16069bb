/** Reads a checksum that is given as a hash, as lines of sha256sum output, or as the path of a checksum file. */
import { CHECKSUM_LINE, findChecksum } from '../../host/base/files/checksum-list.ts'
import { percentDecoded } from '../../host/base/percent-decoded.ts'
import { type ConfigIssue, type ConfigLocation, describeValue } from '../config-error.ts'
import { readConfigFile, resolveRelativeToFile } from './config-files.ts'

const CHECKSUM_FILE_BYTES_MAX = 65_536
/** Matches a SHA-256 hash, with the optional `sha256:` prefix that GitHub shows. */
const HASH = /^(?:sha256:)?([0-9a-fA-F]{64})$/i
const WRONG_LENGTH_HASH = /^(?:sha256:)?([0-9a-fA-F]{40,80})$/i
const CHECKSUM_HINT =
  'write the 64 hexadecimal digits, or the name of the checksum file that comes with the release'

export function readChecksum(
  value: string,
  name: string,
  location: ConfigLocation,
  errors: ConfigIssue[],
): string | null {
  const [, hash] = HASH.exec(value.trim()) ?? []
  if (hash !== undefined) return hash.toLowerCase()

  const message = malformedChecksumError(value.trim())
  if (message !== null) {
    errors.push({ ...location, message, hint: CHECKSUM_HINT })
    return null
  }

  const checksumList = CHECKSUM_LINE.test(value.split('\n')[0]?.trim() ?? '')
    ? value
    : readChecksumFile(value, location, errors)
  if (checksumList === null) return null

  const lookup = findChecksum(checksumList, name)
  if ('sha256' in lookup) return lookup.sha256
  errors.push({ ...location, message: `${lookup.error} for ${describeValue(name)}`, hint: CHECKSUM_HINT })
  return null
}

function malformedChecksumError(value: string): string | null {
  const [, digits] = WRONG_LENGTH_HASH.exec(value) ?? []
  if (digits !== undefined) return `has ${digits.length} digits, but a SHA-256 hash has 64: copy it again`
  return /^[a-z][a-z0-9+.-]*:\/\//i.test(value)
    ? 'must be the hash itself, or a file on this machine, not a URL'
    : null
}

function readChecksumFile(value: string, location: ConfigLocation, errors: ConfigIssue[]): string | null {
  const file = resolveRelativeToFile(location.file, value)
  return readConfigFile(file, false, errors, location, CHECKSUM_FILE_BYTES_MAX)?.text ?? null
}

export function fileNameFromUrl(url: string): string {
  return percentDecoded(new URL(url).pathname.split('/').at(-1) ?? '')
}
