/** Locates configuration files and reads them, checking their size, encoding and permissions. */
import {
  closeSync,
  constants,
  type Dirent,
  existsSync,
  fstatSync,
  openSync,
  readdirSync,
  readFileSync,
  statSync,
} from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { decodeInstalledFile } from '../../host/base/files/text-encoding.ts'
import { CLOUD_DIRECTORIES, KAIROS_CLOUD_CONFIG } from '../../host/os/kairos/cloud-config.ts'
import { type ConfigIssue, type ConfigLocation, NO_LOCATION } from '../config-error.ts'
import { decryptIfEncrypted } from './decrypting.ts'
import { pasteMistakeHint } from './pasted-text.ts'

/** The size limit of a configuration file. A cloud-config may embed several hundred kilobytes of scripts. */
export const CONFIG_BYTES_MAX = 1_048_576
/** The size limit of a token file. The longest tokens have about a thousand characters. */
export const TOKEN_BYTES_MAX = 16_384

/** Files in this directory are read in name order, and later files override earlier files. */
const CONFIG_DIRECTORY = 'etc/muster'
/** cloud-init's copy of the user data, after it has unpacked, rendered and merged all parts. Only root can read it. */
export const USER_DATA_COPY = 'var/lib/cloud/instance/cloud-config.txt'
/** The directory of Docker secrets. World-readable files there are harmless, because a container has no other users. */
const CONTAINER_SECRETS = '/run/secrets/'

export interface ConfigFile {
  readonly file: string
  readonly text: string
  /**
   * True if muster found the file by scanning a directory that other programs use too. Such a file may belong to
   * another program, so it is ignored unless it contains keys that muster reads.
   */
  readonly isDiscovered: boolean
  readonly isWorldReadable: boolean
  /** The number of the first line that is neither UTF-8 nor UTF-16, or null. */
  readonly brokenLine: number | null
}

/** Lists the files in the default configuration directories, in merge order. */
export function defaultFiles(root: string): DefaultFiles {
  const configEntries = sortedEntries(join(root, CONFIG_DIRECTORY)).filter(
    (entry) => !entry.name.startsWith('.'),
  )
  const path = ({ name }: Dirent): string => join(root, CONFIG_DIRECTORY, name)
  return {
    local: configEntries.filter(({ name }) => isYaml(name)).map(path),
    nonYaml: configEntries.filter((entry) => entry.isFile() && !isYaml(entry.name)).map(path),
    cloud: [...CLOUD_DIRECTORIES, dirname(KAIROS_CLOUD_CONFIG)].flatMap((directory) =>
      findYamlFiles(join(root, directory)),
    ),
  }
}

/** Resolves a path relative to the directory of the configuration file that names it. */
export const resolveRelativeToFile = (file: string | null, configuredPath: string): string =>
  resolve(file === null ? '.' : dirname(file), configuredPath)

interface DefaultFiles {
  readonly local: readonly string[]
  /** The files in /etc/muster that have no YAML extension. */
  readonly nonYaml: readonly string[]
  readonly cloud: readonly string[]
}

const isYaml = (name: string): boolean => /\.ya?ml$/.test(name)

/** Lists YAML files recursively as Kairos does: sorted by name, and skipping unreadable entries. */
function findYamlFiles(directory: string): string[] {
  return sortedEntries(directory).flatMap((entry) => {
    const path = join(directory, entry.name)
    if (entry.isDirectory()) return findYamlFiles(path)
    return isYaml(entry.name) && (entry.isFile() || existsSync(path)) ? [path] : []
  })
}

function sortedEntries(directory: string): Dirent[] {
  try {
    return readdirSync(directory, { withFileTypes: true }).sort((a, b) => (a.name < b.name ? -1 : 1))
  } catch {
    return []
  }
}

export const describeDefaultLocations = (root: string): string =>
  [CONFIG_DIRECTORY, ...CLOUD_DIRECTORIES].map((directory) => join(root, directory, '*.yaml')).join(', ')

/** Whether the system has the Kairos layout, in which /etc and /var/lib are reset at each boot. */
export function isKairos(root: string): boolean {
  return existsSync(join(root, 'etc/kairos-release')) || existsSync(join(root, 'run/cos'))
}

/**
 * Whether the error only says that a file named in the configuration does not exist. That is acceptable if the
 * configuration is meant for other machines. Returns false for token and checksum files, which are always required.
 */
export const isMissingOptionalFile = ({ key, kind }: ConfigIssue): boolean =>
  key !== null && !/(token_file|checksum)$/i.test(key) && kind === 'missing-file'

/**
 * Reads a configuration file as text. On failure, records an error and returns null.
 * @param isDiscovered true for a file that may belong to another program, which is then not decrypted
 * @param location the setting that refers to the file, for error messages
 */
export function readConfigFile(
  file: string,
  isDiscovered: boolean,
  errors: ConfigIssue[],
  location: ConfigLocation = NO_LOCATION,
  bytesMax: number = CONFIG_BYTES_MAX,
): ConfigFile | null {
  const tooLarge = {
    message: `has more than ${bytesMax} bytes`,
    hint: 'remove the content that muster does not need from the file',
  }

  const content = readLimitedFile(file, errors, location, bytesMax, tooLarge)
  if (content === null) return null
  // A discovered file may belong to another program, so it is neither decrypted nor refused.
  const bytes = isDiscovered ? content.bytes : decryptIfEncrypted(content.bytes)
  if ('hint' in bytes) {
    errors.push(fileError(file, location, bytes.message, bytes.hint))
    return null
  }

  const isPublic = content.isPublic && bytes === content.bytes
  const { text, brokenLine } = decodeInstalledFile(bytes)
  if (text === null && !isDiscovered) {
    errors.push(fileError(file, location, ...describeNonTextFile(bytes, brokenLine)))
    return null
  }
  return {
    file,
    text: text ?? bytes.toString('latin1'),
    isDiscovered,
    isWorldReadable: isPublic,
    brokenLine,
  }
}

export function readLimitedFile(
  file: string,
  errors: ConfigIssue[],
  location: ConfigLocation,
  bytesMax: number,
  tooLarge: Pick<ConfigIssue, 'message' | 'hint'>,
): { readonly bytes: Buffer; readonly isPublic: boolean } | null {
  const refuse = (message: string, hint: string): null => {
    errors.push(fileError(file, location, message, hint))
    return null
  }

  let fd: number
  try {
    // Without O_NONBLOCK, opening a named pipe would block for ever.
    fd = openSync(file, constants.O_RDONLY | constants.O_NONBLOCK)
  } catch (error) {
    if (!['ENOENT', 'ENOTDIR'].includes(errorCode(error) ?? '')) return refuse(...describeReadError(error))
    const issue = fileError(file, location, 'does not exist', 'correct the name, or create the file')
    errors.push({ ...issue, kind: 'missing-file' })
    return null
  }

  try {
    const stat = fstatSync(fd)
    if (!stat.isFile()) return refuse('is not a regular file', 'specify the path of a regular file')
    if (stat.size > bytesMax) return refuse(tooLarge.message, tooLarge.hint)
    return { bytes: readFileSync(fd), isPublic: (stat.mode & 0o004) !== 0 && isReachableByOthers(file) }
  } catch (error) {
    return refuse(...describeReadError(error))
  } finally {
    closeSync(fd)
  }
}

const fileError = (file: string, location: ConfigLocation, message: string, hint: string): ConfigIssue =>
  location.key === null
    ? { file, line: null, key: null, message, hint }
    : { ...location, message: `${file} ${message}`, hint }

export function describeNonTextFile(
  bytes: Uint8Array,
  line: number,
): readonly [message: string, hint: string] {
  if (bytes[0] === 0x1f && bytes[1] === 0x8b) {
    return ['is compressed with gzip', 'unpack it: `gunzip < FILE > FILE.yaml`']
  }
  const [message, hint] = describeEncodingError(line)
  // NUL bytes indicate a binary file, so try to identify its format.
  const fileStart = bytes.includes(0) ? Buffer.from(bytes.subarray(0, 64)).toString('latin1') : ''
  return [message, pasteMistakeHint(fileStart) ?? hint]
}

export const describeEncodingError = (line: number): readonly [message: string, hint: string] => [
  `is not UTF-8 text: line ${line} contains a control character, or a character in another encoding`,
  'save it as UTF-8',
]

function describeReadError(error: unknown): readonly [message: string, hint: string] {
  const code = errorCode(error)
  switch (code) {
    case 'EACCES':
    case 'EPERM':
      return ['cannot be read by this user', 'run muster as root, or give this user permission to read it']
    case 'EISDIR':
      return ['is not a regular file', 'specify the path of a regular file']
    default:
      return [
        `cannot be read (${code === '' ? 'unknown reason' : code})`,
        'check the disk and the output of `dmesg`',
      ]
  }
}

/** Whether other users can traverse all parent directories of the file. */
function isReachableByOthers(file: string): boolean {
  if (file.startsWith(CONTAINER_SECRETS)) return false
  for (let directory = dirname(resolve(file)); ; directory = dirname(directory)) {
    if ((statSync(directory).mode & 0o001) === 0) return false
    if (directory === dirname(directory)) return true
  }
}
