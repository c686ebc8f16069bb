/** Collects the CAs that muster trusts for servers outside the cluster: those that curl trusts, and Node's own list. */
import { readFileSync, statSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { createSecureContext, getCACertificates, type SecureContext } from 'node:tls'
import { errorCode } from '../../../core/base/error-text.ts'
import { readDirectoryOrEmpty } from '../files/read.ts'
import { decodeInstalledFile } from '../files/text-encoding.ts'
import { CA_FILE_VARIABLES, type Variables } from './settings.ts'

/** The system's CA bundle on Debian, Alpine and Arch, on Fedora and RHEL, and on SUSE. */
export const SYSTEM_CA_BUNDLES = [
  '/etc/ssl/certs/ca-certificates.crt',
  '/etc/pki/tls/certs/ca-bundle.crt',
  '/etc/ssl/ca-bundle.pem',
]
/** OpenSSL's default file and directory. */
const DEFAULT_FILE = '/etc/ssl/cert.pem'
const DEFAULT_DIRECTORY = '/etc/ssl/certs'

/** The last results are cached, because reading and parsing the certificates takes tens of milliseconds. */
let cachedPem: { readonly versions: string; readonly pem: string } | null = null
let cachedContext: { readonly pem: string; readonly context: SecureContext } | null = null

/** Reads the files on each call, so that a new or renewed CA needs no restart. @throws if a named file is unusable */
export function trustedSecureContext(env: Variables, caFile: string | null = null): SecureContext {
  if (caFile) readCaFile(caFile, 'ca_file')
  for (const name of CA_FILE_VARIABLES) if (env[name]) readCaFile(env[name], name)

  const pem = trustedPem(env, caFile)
  // Like curl, accept an intermediate CA as a trust anchor.
  if (cachedContext?.pem !== pem) {
    cachedContext = {
      pem,
      context: createSecureContext({ ca: parseCertificates(pem), allowPartialTrustChain: true }),
    }
  }
  return cachedContext.context
}

/**
 * Returns all trusted certificates as one PEM text, and skips unusable files. Node's view of the system's CAs is not
 * used, because Node reads them only once.
 */
export function trustedPem(env: Variables, caFile: string | null = null): string {
  const configuredFiles = [caFile, ...CA_FILE_VARIABLES.map((name) => env[name]), env.NODE_EXTRA_CA_CERTS]
  const directoryFiles = (env.SSL_CERT_DIR ?? DEFAULT_DIRECTORY)
    .split(delimiter)
    .flatMap((directory) => readDirectoryOrEmpty(directory).map((name) => join(directory, name)))
  const paths = [...configuredFiles, ...SYSTEM_CA_BUNDLES, DEFAULT_FILE, ...directoryFiles].flatMap(
    (path) => path || [],
  )

  const versions = paths.map((path) => `${path} ${emptyOnError(fileVersion, path)}`).join('\n')
  if (cachedPem?.versions !== versions) {
    const texts = [...paths.map((path) => emptyOnError(readText, path)), ...getCACertificates('bundled')]
    cachedPem = { versions, pem: `${[...new Set(texts.flatMap(parseCertificates))].join('\n')}\n` }
  }
  return cachedPem.pem
}

function emptyOnError(read: (path: string) => string, path: string): string {
  try {
    return read(path)
  } catch {
    return ''
  }
}

function fileVersion(path: string): string {
  const { ino, size, ctimeMs } = statSync(path)
  return `${ino} ${size} ${ctimeMs}`
}

function readText(path: string): string {
  const bytes = readFileSync(path)
  return decodeInstalledFile(bytes).text ?? bytes.toString('latin1')
}

const parseCertificates = (text: string): string[] =>
  text.match(/-----BEGIN [A-Z ]*CERTIFICATE-----[^-]+-----END [A-Z ]+-----/g) ?? []

/** Returns the certificates of a configured file as PEM text. @throws if the file is unusable */
export function readCaFile(path: string, setting: string): string {
  let reason = 'contains no PEM certificate'
  try {
    const certificates = parseCertificates(readText(path))
    if (certificates.length > 0) return `${certificates.join('\n')}\n`
  } catch (error) {
    reason = errorCode(error) === 'ENOENT' ? 'does not exist' : `cannot be read (${errorCode(error)})`
  }
  throw new Error(`the CA file ${path} (${setting}) ${reason}`)
}
