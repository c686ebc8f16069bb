/**
 * k3s' bootstrap data: the CAs and the key that all servers share. The first server makes them. Joiners fetch
 * them over HTTPS, or find them in an external datastore, encrypted with the token. On disk they are below
 * `server/tls`.
 */
import { createCipheriv, createDecipheriv, createHash, randomBytes, X509Certificate } from 'node:crypto'
import { chmodSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { dirname, join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { type CertKeyPair, createAuthority, type Subject, sign } from '../kubernetes/pki.ts'

export const Authorities = z.record(z.string(), z.string())
export type Authorities = Readonly<Record<string, string>>

const NAMES = {
  'server-ca': 'k3s-server-ca',
  'client-ca': 'k3s-client-ca',
  'request-header-ca': 'k3s-request-header-ca',
  'etcd/server-ca': 'etcd-server-ca',
  'etcd/peer-ca': 'etcd-peer-ca',
} as const

/** Like k3s, keeps the CAs that were put into the directory before the first start. */
export async function makeAuthorities(directory: string): Promise<Authorities> {
  const pairs = await Promise.all(
    Object.entries(NAMES).map(
      async ([file, name]) =>
        [file, readPair(join(directory, 'tls', file)) ?? (await createAuthority(name))] as const,
    ),
  )
  const all = pairs.flatMap(([file, { crt, key }]) => [
    [`${file}.crt`, crt],
    [`${file}.key`, key],
  ])
  return { ...Object.fromEntries(all), 'service.key': randomBytes(32).toString('hex') }
}

function readPair(path: string): CertKeyPair | null {
  if (!existsSync(`${path}.crt`) || !existsSync(`${path}.key`)) return null
  return { crt: readFileSync(`${path}.crt`, 'utf8'), key: readFileSync(`${path}.key`, 'utf8') }
}

export function authorityOf(authorities: Authorities, name: keyof typeof NAMES): CertKeyPair {
  return { crt: authorities[`${name}.crt`] ?? '', key: authorities[`${name}.key`] ?? '' }
}

/** Writes a private file. Like k3s, it does not call fsync. */
export function writePrivate(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  writeFileSync(path, text, { mode: 0o600 })
  chmodSync(path, 0o600)
}

/** k3s generates a missing key file, but never replaces an empty key file. */
export function checkKey(path: string): void {
  if (existsSync(path) && readFileSync(path).length === 0)
    throw new Error(`error loading key from ${path}: <nil>`)
}

const RENEWED_MS = 120 * 24 * 3_600_000

/**
 * Reuses a certificate unless it expires within 120 days, lacks a name, or has a different CA. Like k3s, it fails on a
 * certificate file that a power cut has emptied.
 * @param path the path without `.crt` or `.key`
 */
export async function ensureCertificate(
  path: string,
  authority: CertKeyPair,
  subject: Subject,
): Promise<CertKeyPair> {
  checkKey(`${path}.key`)
  const kept = readPair(path)
  if (kept !== null) {
    if (kept.crt === '') throw new Error(`${path}.crt: tls: failed to find any PEM data in certificate input`)
    const old = new X509Certificate(kept.crt)
    const hasNames = (subject.hosts ?? []).every((host) =>
      isIP(host) ? old.checkIP(host) : old.checkHost(host),
    )
    const isOwn = old.verify(new X509Certificate(authority.crt).publicKey)
    if (hasNames && isOwn && Date.parse(old.validTo) - Date.now() > RENEWED_MS) return kept
  }
  const made = await sign(authority, subject)
  writePrivate(`${path}.key`, made.key)
  writePrivate(`${path}.crt`, made.crt)
  return made
}

export function saveAuthorities(directory: string, authorities: Authorities): void {
  if (isDeepStrictEqual(savedAuthorities(directory), authorities)) return
  for (const [file, text] of Object.entries(authorities)) writePrivate(join(directory, 'tls', file), text)
}

/** Reads the CAs from disk. Returns null if a file is missing. */
export function savedAuthorities(directory: string): Authorities | null {
  const files = [...Object.keys(NAMES).flatMap((name) => [`${name}.crt`, `${name}.key`]), 'service.key']
  const all: Record<string, string> = {}
  for (const file of files) {
    const path = join(directory, 'tls', file)
    if (!existsSync(path)) return null
    all[file] = readFileSync(path, 'utf8')
  }
  return all
}

/** Returns the datastore key of the bootstrap data for this token. */
export const bootstrapKey = (password: string): string =>
  `/bootstrap/${createHash('sha256').update(password).digest('hex').slice(0, 12)}`

export function encrypt(password: string, bootstrap: object): string {
  const iv = randomBytes(12)
  const cipher = createCipheriv('aes-256-gcm', keyOf(password), iv)
  const sealed = Buffer.concat([cipher.update(JSON.stringify(bootstrap), 'utf8'), cipher.final()])
  return Buffer.concat([iv, cipher.getAuthTag(), sealed]).toString('base64')
}

export function decrypt(password: string, text: string): unknown {
  const bytes = Buffer.from(text, 'base64')
  const decipher = createDecipheriv('aes-256-gcm', keyOf(password), bytes.subarray(0, 12))
  decipher.setAuthTag(bytes.subarray(12, 28))
  const open = Buffer.concat([decipher.update(bytes.subarray(28)), decipher.final()])
  return JSON.parse(open.toString('utf8'))
}

const keyOf = (password: string): Buffer => createHash('sha256').update(password).digest()
