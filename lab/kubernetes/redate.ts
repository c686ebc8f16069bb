/**
 * Simulates a clock jump for k3s. The clock of a Go program cannot be faked, so each certificate is re-signed
 * by its CA as if it had been issued `offsetMs` from now.
 */
import 'reflect-metadata'
import { createPrivateKey } from 'node:crypto'
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as x509 from '@peculiar/x509'

const HOUR_MS = 3_600_000
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/
const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' } as const

/** @param authorities the directory of the CAs, whose keys an agent does not have */
async function redated(pem: string, authorities: string, offsetMs: number): Promise<string> {
  const old = new x509.X509Certificate(CERTIFICATE.exec(pem)?.[0] ?? '')
  const issuer = globSync(join(authorities, '**/*-ca.crt')).find(
    (path) => new x509.X509Certificate(readFileSync(path, 'utf8')).subject === old.issuer,
  )
  if (issuer === undefined || old.subject === old.issuer) return pem
  const key = createPrivateKey(readFileSync(issuer.replace(/(\.nochain)?\.crt$/, '.key')))
  const made = await x509.X509CertificateGenerator.create({
    subject: old.subjectName,
    issuer: old.issuerName,
    notBefore: new Date(Date.now() + offsetMs - HOUR_MS),
    notAfter: new Date(Date.now() + offsetMs + 365 * 24 * HOUR_MS),
    publicKey: old.publicKey,
    extensions: old.extensions,
    signingAlgorithm: ALGORITHM,
    signingKey: await crypto.subtle.importKey(
      'pkcs8',
      key.export({ type: 'pkcs8', format: 'der' }),
      ALGORITHM,
      false,
      ['sign'],
    ),
  })
  return pem.replace(CERTIFICATE, made.toString('pem'))
}

/** Redates a base64 certificate from the `data` of a Secret. */
export async function redatedBase64(crt: string, authorities: string, offsetMs: number): Promise<string> {
  return Buffer.from(await redated(Buffer.from(crt, 'base64').toString(), authorities, offsetMs)).toString(
    'base64',
  )
}

/**
 * Redates all certificates of a machine, including the cached serving certificate of port 6443. Returns their paths.
 */
export async function redateAll(data: string, authorities: string, offsetMs: number): Promise<string[]> {
  const changed: string[] = []
  for (const path of globSync([join(data, 'server/tls/**/*.crt'), join(data, 'agent/*.crt')])) {
    const before = readFileSync(path, 'utf8')
    const after = await redated(before, authorities, offsetMs)
    if (after === before) continue
    writeFileSync(path, after)
    changed.push(path)
  }
  const copy = join(data, 'server/tls/dynamic-cert.json')
  if (existsSync(copy)) {
    const secret = JSON.parse(readFileSync(copy, 'utf8')) as { data: Record<string, string> }
    secret.data['tls.crt'] = await redatedBase64(secret.data['tls.crt'] ?? '', authorities, offsetMs)
    writeFileSync(copy, JSON.stringify(secret))
  }
  return changed
}
