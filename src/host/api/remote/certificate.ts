/** Wraps an Ed25519 key in a self-signed certificate for TLS. Peers check only the certificate's public key. */
import { createPublicKey, type KeyObject } from 'node:crypto'

export interface KeyCredentials {
  readonly key: string
  readonly cert: string
}

const ALGORITHM = { name: 'Ed25519' } as const

export async function createTlsCredentials(key: KeyObject): Promise<KeyCredentials> {
  // Load the X.509 library on demand, because commands for the local daemon need no certificate.
  await import('reflect-metadata')
  const { X509CertificateGenerator } = await import('@peculiar/x509')

  const pkcs8 = key.export({ type: 'pkcs8', format: 'der' })
  const spki = createPublicKey(key).export({ type: 'spki', format: 'der' })
  const certificate = await X509CertificateGenerator.createSelfSigned(
    {
      serialNumber: '01',
      name: 'CN=muster',
      // The certificate is valid at any date (RFC 5280 §4.1.2.5), because a machine's clock may start at 1970.
      notBefore: new Date(0),
      notAfter: new Date('9999-12-31T23:59:59Z'),
      signingAlgorithm: ALGORITHM,
      keys: {
        privateKey: await crypto.subtle.importKey('pkcs8', pkcs8, ALGORITHM, false, ['sign']),
        publicKey: await crypto.subtle.importKey('spki', spki, ALGORITHM, true, ['verify']),
      },
    },
    crypto,
  )
  return { key: key.export({ type: 'pkcs8', format: 'pem' }).toString(), cert: certificate.toString('pem') }
}
