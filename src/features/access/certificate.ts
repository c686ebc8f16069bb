/**
 * Issues short-lived client certificates for Kubernetes. It signs with the CA key directly, because a
 * CertificateSigningRequest would write to etcd for each command, and stall while the controller manager fails over.
 * This module is loaded lazily, like the other users of the X.509 library.
 */
import 'reflect-metadata'
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import * as x509 from '@peculiar/x509'
import type { KeyCredentials } from '../../host/api/remote/certificate.ts'
import { CERTIFICATE_LIFETIME_MS, CLOCK_SKEW_MS } from './api.ts'

/** @param caPath the path of the client CA's files, without `.crt` or `.key` */
export async function issueCertificate(
  caPath: string,
  { user, groups }: { readonly user: string; readonly groups: readonly string[] },
  now: number,
): Promise<KeyCredentials> {
  // If the cluster has a custom CA, the .crt file holds a chain. Use only its first certificate, which is the issuer.
  const ca = new x509.X509Certificate(new X509Certificate(await readFile(`${caPath}.crt`)).toString())
  const caKey = createPrivateKey(await readFile(`${caPath}.key`)).export({ type: 'pkcs8', format: 'der' })
  // Take the signature algorithm from the CA's key, which is ECDSA on k3s and RSA on k0s.
  const signingAlgorithm = { ...ca.publicKey.algorithm, hash: 'SHA-256' }

  const keyPair = await crypto.subtle.generateKey({ name: 'ECDSA', namedCurve: 'P-256' }, true, [
    'sign',
    'verify',
  ])
  const certificate = await x509.X509CertificateGenerator.create(
    {
      subject: [...groups.map((group) => ({ O: [group] })), { CN: [user] }],
      issuer: ca.subjectName,
      notBefore: new Date(now - CLOCK_SKEW_MS),
      notAfter: new Date(now + CERTIFICATE_LIFETIME_MS),
      signingAlgorithm,
      publicKey: keyPair.publicKey,
      signingKey: await crypto.subtle.importKey('pkcs8', caKey, signingAlgorithm, false, ['sign']),
      extensions: [
        // The certificate is not a CA. The final `true` marks an extension as critical.
        new x509.BasicConstraintsExtension(false, undefined, true),
        new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
        new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.clientAuth]),
      ],
    },
    crypto,
  )

  const privateKey = await crypto.subtle.exportKey('pkcs8', keyPair.privateKey)
  return { cert: certificate.toString('pem'), key: x509.PemConverter.encode(privateKey, 'PRIVATE KEY') }
}
