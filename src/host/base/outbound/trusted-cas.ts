/** Collects the CAs that muster trusts for servers outside the cluster: those that curl trusts, and Node's own list. */
import { readFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { createSecureContext, getCACertificates, type SecureContext } from 'node:tls'
import { errorCode } from '../../../core/base/error-text.ts'
import { readDirectoryOrEmpty, readTextOrNull } from '../files/read.ts'
import { decodeText } from '../files/text-encoding.ts'
import { CA_FILE_VARIABLES, type Variables } from './settings.ts'

/** The system's CA bundle on Debian, Alpine and Arch, on Fedora and RHEL, and on SUSE. */
export const SYSTEM_BUNDLES = [
  '/etc/ssl/certs/ca-certificates.crt',
  '/etc/pki/tls/certs/ca-bundle.crt',
  '/etc/ssl/ca-bundle.pem',
]
/** The names under which OpenSSL looks up certificates in a directory. */
const HASHED_NAME = /^[0-9a-f]{8}\.\d+$/

/** The last result is cached, because OpenSSL needs tens of milliseconds to parse the certificates. */
let cached: { readonly pem: string; readonly context: SecureContext } | null = null

/** Reads the files on each call, so that a new or renewed CA needs no restart. @throws if a named file is unusable */
export function trustedCas(env: Variables, caFile: string | null = null): SecureContext {
  const hashed = (env.SSL_CERT_DIR?.split(delimiter) ?? []).flatMap((directory) =>
    readDirectoryOrEmpty(directory).flatMap((name) => (HASHED_NAME.test(name) ? join(directory, name) : [])),
  )
  const pem = [
    caFile && readCaFile(caFile, 'ca_file'),
    ...CA_FILE_VARIABLES.map((name) => env[name] && readCaFile(env[name], name)),
    ...[...SYSTEM_BUNDLES, ...hashed].map(readTextOrNull),
  ].join('\n')
  if (cached?.pem !== pem) {
    const all = [pem, ...getCACertificates('default'), ...getCACertificates('system')]
    const ca = [...new Set(all.flatMap(certificatesIn))]
    // Like curl, accept an intermediate CA as a trust anchor.
    cached = { pem, context: createSecureContext({ ca, allowPartialTrustChain: true }) }
  }
  return cached.context
}

const certificatesIn = (text: string): string[] =>
  text.match(/-----BEGIN [A-Z ]*CERTIFICATE-----[^-]+-----END [A-Z ]+-----/g) ?? []

function readCaFile(path: string, setting: string): string {
  let reason = 'contains no PEM certificate'
  try {
    const bytes = readFileSync(path)
    const text = decodeText(bytes).text ?? bytes.toString('latin1')
    if (certificatesIn(text).length > 0) return text
  } catch (error) {
    reason = errorCode(error) === 'ENOENT' ? 'does not exist' : `cannot be read (${errorCode(error)})`
  }
  throw new Error(`the CA file ${path} (${setting}) ${reason}`)
}
