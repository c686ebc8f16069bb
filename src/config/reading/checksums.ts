/** Reads a checksum that is given as a hash, as lines of sha256sum output, or as the path of a checksum file. */
import { CHECKSUM_LINE, checksumIn } from '../../host/base/files/checksum-list.ts'
import { percentDecoded } from '../../host/base/percent-decoded.ts'
import { type ConfigIssue, type ConfigLocation, shown } from '../config-error.ts'
import { besideFile, readConfigFile } from './config-files.ts'

const LIST_BYTES_MAX = 65_536
/** Matches a SHA-256 hash, with the optional `sha256:` prefix that GitHub shows. */
const HASH = /^(?:sha256:)?([0-9a-fA-F]{64})$/i
const WRONG_LENGTH_HASH = /^(?:sha256:)?([0-9a-fA-F]{40,80})$/i
const HINT = 'write the 64 hexadecimal digits, or the name of the checksum file that comes with the release'

export function readChecksum(
  value: string,
  name: string,
  place: ConfigLocation,
  errors: ConfigIssue[],
): string | null {
  const [, whole] = HASH.exec(value.trim()) ?? []
  if (whole !== undefined) return whole.toLowerCase()
  const message = errorOf(value.trim())
  if (message !== null) {
    errors.push({ ...place, message, hint: HINT })
    return null
  }
  const list = CHECKSUM_LINE.test(value.split('\n')[0]?.trim() ?? '') ? value : readList(value, place, errors)
  if (list === null) return null
  const found = checksumIn(list, name)
  if ('sha256' in found) return found.sha256
  errors.push({ ...place, message: `${found.error} for ${shown(name)}`, hint: HINT })
  return null
}

function errorOf(value: string): string | null {
  const [, digits] = WRONG_LENGTH_HASH.exec(value) ?? []
  if (digits !== undefined) return `has ${digits.length} digits, but a SHA-256 hash has 64: copy it again`
  return /^[a-z][a-z0-9+.-]*:\/\//i.test(value)
    ? 'must be the hash itself, or a file on this machine, not a URL'
    : null
}

function readList(value: string, place: ConfigLocation, errors: ConfigIssue[]): string | null {
  const file = besideFile(place.file, value)
  return readConfigFile(file, false, errors, place, LIST_BYTES_MAX)?.text ?? null
}

export function fileNameOf(url: string): string {
  return percentDecoded(new URL(url).pathname.split('/').at(-1) ?? '')
}
