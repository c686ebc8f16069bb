/**
 * Makes k3s reissue the certificates that it issued while the clock was ahead, as when the hardware clock held local
 * time. k3s renews expired certificates, but keeps those that are not valid yet.
 */
import { X509Certificate } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { readJsonFile } from '../../base/files/json.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import { connectKubernetes, secretPath } from '../kubernetes/api.ts'
import { nullOnApiError } from '../kubernetes/observe-etcd.ts'
import { listFiles } from '../kubernetes/power-cut/torn-files.ts'
import { apiCredentials } from './observe.ts'
import type { K3sPaths } from './paths.ts'

/**
 * The largest clock correction that muster repairs. The limit protects against a clock that is far behind, because k3s
 * would replace good certificates with ones that have expired for all other machines.
 */
export const CLOCK_AHEAD_MAX_MS = 180 * 24 * 3_600_000

/** k3s' copy of the Secret `k3s-serving`, which has the certificate that all servers present on port 6443. */
const SERVING_SECRET_FILE = 'tls/dynamic-cert.json'
const secretSchema = z.object({ data: z.object({ 'tls.crt': z.base64().transform((text) => atob(text)) }) })
/** The API server's own port, which has a certificate of its own. */
const API_SERVER_URL = 'https://127.0.0.1:6444'

/** Deletes a server's certificates that are not valid yet, and returns their paths. k3s must be stopped. */
export async function removeFutureCertificates({ server }: K3sPaths): Promise<string[]> {
  const files = await listFiles(join(server, 'tls'), { recursive: true })
  const certificates = files.filter((path) => path.endsWith('.crt') || path.endsWith(SERVING_SECRET_FILE))
  const futureCertificates = certificates.filter((path) => needsReissue(path, server))
  for (const path of futureCertificates) await rm(path)
  return futureCertificates
}

/**
 * Makes a running k3s reissue the certificate of port 6443 if it is not valid yet. The Secret has an annotation for
 * each name in the certificate. Without one for 127.0.0.1, k3s issues a new certificate at the next local connection.
 */
export async function reissueServingCertificate(paths: K3sPaths): Promise<void> {
  if (!needsReissue(join(paths.server, SERVING_SECRET_FILE), paths.server)) return

  const api = connectKubernetes(API_SERVER_URL, await apiCredentials(paths, 'server'))
  const patch = { metadata: { annotations: { 'listener.cattle.io/cn-127.0.0.1': null } } }
  await nullOnApiError(api.request('PATCH', secretPath('kube-system', 'k3s-serving'), patch)).finally(
    api.close,
  )
}

function needsReissue(path: string, server: string): boolean {
  const certificate = readCertificateFile(path)
  if (certificate === null || certificate.ca) return false

  const aheadMs = Date.parse(certificate.validFrom) - Date.now()
  if (aheadMs <= 0 || aheadMs > CLOCK_AHEAD_MAX_MS) return false

  // A new certificate is of no use while the CA is not valid either.
  const authority = readCertificateFile(join(server, 'tls/server-ca.crt'))
  return authority !== null && Date.parse(authority.validFrom) <= Date.now()
}

function readCertificateFile(path: string): X509Certificate | null {
  try {
    const pem = path.endsWith('.json')
      ? readJsonFile(path, secretSchema)?.data['tls.crt']
      : readTextOrNull(path)
    return new X509Certificate(pem ?? '')
  } catch {
    return null
  }
}
