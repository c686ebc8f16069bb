/**
 * Creates backdated certificate authorities (CAs) for a new k3s cluster. k3s would date them by a clock that may still
 * be ahead, and they cannot be replaced later. This module is loaded lazily, because the X.509 library costs 20 MB.
 */
import 'reflect-metadata'
import { KeyObject } from 'node:crypto'
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import * as x509 from '@peculiar/x509'
import { makeDirectoryDurably, writeDurably } from '../../base/files/durable-file.ts'
import { CLOCK_AHEAD_MAX_MS } from './future-certificates.ts'
import type { K3sPaths } from './paths.ts'

/** The files and common names of the CAs. They are k3s' own, as are the algorithm, lifetime and key usages. */
const AUTHORITIES = {
  'client-ca': 'k3s-client-ca',
  'server-ca': 'k3s-server-ca',
  'request-header-ca': 'k3s-request-header-ca',
  'etcd/server-ca': 'etcd-server-ca',
  'etcd/peer-ca': 'etcd-peer-ca',
}
const KEY_ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' } as const
const CA_LIFETIME_MS = 10 * 365 * 24 * 3_600_000
const { digitalSignature, keyEncipherment, keyCertSign } = x509.KeyUsageFlags

/** Creates the missing CAs. A CA that exists, such as a custom CA from a hook, is kept. */
export async function createAuthorities(
  { server }: Pick<K3sPaths, 'server'>,
  now = Date.now(),
): Promise<void> {
  for (const [file, name] of Object.entries(AUTHORITIES)) {
    const path = join(server, 'tls', file)
    if (existsSync(`${path}.key`) || existsSync(`${path}.crt`)) continue

    const keys = await crypto.subtle.generateKey(KEY_ALGORITHM, true, ['sign', 'verify'])
    const certificate = await x509.X509CertificateGenerator.createSelfSigned(
      {
        name: `CN=${name}@${Math.floor(now / 1_000)}`,
        serialNumber: '01',
        notBefore: new Date(now - CLOCK_AHEAD_MAX_MS),
        notAfter: new Date(now + CA_LIFETIME_MS),
        signingAlgorithm: KEY_ALGORITHM,
        keys,
        extensions: [
          new x509.BasicConstraintsExtension(true, undefined, true),
          new x509.KeyUsagesExtension(digitalSignature | keyEncipherment | keyCertSign, true),
          await x509.SubjectKeyIdentifierExtension.create(keys.publicKey, false, crypto),
        ],
      },
      crypto,
    )

    await makeDirectoryDurably(dirname(path))
    await writeDurably(`${path}.key`, KeyObject.from(keys.privateKey).export({ type: 'sec1', format: 'pem' }))
    await writeDurably(`${path}.crt`, `${certificate.toString('pem')}\n`)
  }
}
