/** Manages a controller's `pki` directory, which contains the shared CAs and the controller's own certificates. */
import { generateKeyPairSync, X509Certificate } from 'node:crypto'
import { chmodSync, existsSync, mkdirSync, readFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { dirname, join } from 'node:path'
import { stringify } from 'yaml'
import { type CertKeyPair, createAuthority, type Subject, sign } from '../kubernetes/pki.ts'
import { writeSynced } from '../kubernetes/synced-file.ts'
import type { NodeConfig, Vars } from './settings.ts'

/** Unlike k3s, k0s syncs its keys and certificates. */
export function writePrivate(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o751 })
  writeSynced(path, text)
  chmodSync(path, 0o640)
}

export const readPair = (path: string): CertKeyPair => ({
  crt: readFileSync(`${path}.crt`, 'utf8'),
  key: readFileSync(`${path}.key`, 'utf8'),
})

function writePair(path: string, { crt, key }: CertKeyPair): void {
  writePrivate(`${path}.crt`, crt)
  writePrivate(`${path}.key`, key)
}

/** Loads the CA, or creates it if it is missing, like EnsureCA in k0s. */
async function ensureAuthority(path: string, name: string): Promise<CertKeyPair> {
  if (!existsSync(`${path}.crt`) || !existsSync(`${path}.key`)) writePair(path, await createAuthority(name))
  return readPair(path)
}

/** Reuses a certificate if the same CA signed it and it covers all hosts, like EnsureCertificate in k0s. */
async function ensure(path: string, authority: CertKeyPair, subject: Subject): Promise<CertKeyPair> {
  if (existsSync(`${path}.crt`)) {
    const found = new X509Certificate(readFileSync(`${path}.crt`))
    const isKnown = (subject.hosts ?? []).every((host) =>
      isIP(host) === 0 ? found.checkHost(host) : found.checkIP(host),
    )
    if (found.verify(new X509Certificate(authority.crt).publicKey) && isKnown) return readPair(path)
  }
  writePair(path, await sign(authority, subject))
  return readPair(path)
}

/** Creates the certificates that etcd needs to start. */
export async function ensureEtcdPki({ pki, etcdPki }: Vars, { peerAddress }: NodeConfig): Promise<void> {
  const authority = await ensureAuthority(join(etcdPki, 'ca'), 'etcd-ca')
  const hosts = ['127.0.0.1', 'localhost']
  const both = ['server', 'client'] as const
  await ensure(join(etcdPki, 'server'), authority, { commonName: 'etcd-server', hosts, uses: both })
  await ensure(join(etcdPki, 'peer'), authority, {
    commonName: peerAddress,
    hosts: [peerAddress],
    uses: both,
  })
  await ensure(join(pki, 'apiserver-etcd-client'), authority, {
    commonName: 'apiserver-etcd-client',
    uses: ['client'],
  })
}

export async function ensurePki(vars: Vars, { address, sans, port }: NodeConfig): Promise<void> {
  const { pki } = vars
  const authority = await ensureAuthority(join(pki, 'ca'), 'kubernetes-ca')
  const hosts = [
    ...['kubernetes', 'kubernetes.default', 'kubernetes.default.svc', 'localhost', '127.0.0.1'],
    address,
    ...sans,
  ]
  await ensure(join(pki, 'server'), authority, { commonName: 'kubernetes', hosts, uses: ['server'] })
  await ensure(join(pki, 'k0s-api'), authority, { commonName: 'k0s-api', hosts, uses: ['server'] })
  const admin = await ensure(join(pki, 'admin'), authority, {
    commonName: 'kubernetes-admin',
    organization: 'system:masters',
    uses: ['client'],
  })
  if (!existsSync(join(pki, 'sa.key'))) {
    const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
    writePrivate(join(pki, 'sa.key'), privateKey.export({ type: 'pkcs8', format: 'pem' }).toString())
    writePrivate(join(pki, 'sa.pub'), publicKey.export({ type: 'spki', format: 'pem' }).toString())
  }
  writePrivate(vars.adminConfig, kubeconfig(`https://localhost:${port}`, authority.crt, admin))
}

export function kubeconfig(server: string, ca: string, { crt, key }: CertKeyPair): string {
  const base64 = (text: string): string => Buffer.from(text).toString('base64')
  return stringify({
    apiVersion: 'v1',
    kind: 'Config',
    clusters: [{ name: 'local', cluster: { server, 'certificate-authority-data': base64(ca) } }],
    contexts: [{ name: 'Default', context: { cluster: 'local', user: 'user' } }],
    'current-context': 'Default',
    users: [
      { name: 'user', user: { 'client-certificate-data': base64(crt), 'client-key-data': base64(key) } },
    ],
  })
}
