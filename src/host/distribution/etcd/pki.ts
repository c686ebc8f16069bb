/**
 * Creates the datastore's CA and this member's certificates. Every server derives the CA key from the plan's secret, so
 * the key is never sent or stored. This module is loaded lazily, because the X.509 library costs 20 MB and 100 ms.
 */
import 'reflect-metadata'
import { chmod, mkdir } from 'node:fs/promises'
import { isIP } from 'node:net'
import { p256 } from '@noble/curves/nist.js'
import { hkdf } from '@noble/hashes/hkdf.js'
import { sha256 } from '@noble/hashes/sha2.js'
import * as x509 from '@peculiar/x509'
import { writeDurably } from '../../base/files/durable-file.ts'
import type { ClientCredentials } from '../kubernetes/api.ts'
import { credentialPaths } from './credentials.ts'

const KEY_ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256' } as const
const SIGNING_ALGORITHM = { name: 'ECDSA', hash: 'SHA-256' } as const
const CA_SUBJECT = 'CN=muster datastore CA'
const CA_SERIAL = '01'

/**
 * Certificates are valid from 1970 and never expire (RFC 5280 §4.1.2.5), because a machine without an RTC battery boots
 * in 1970, and a cluster may be powered off for years. Rotating the secret revokes them.
 */
const NOT_BEFORE = new Date(0)
const NOT_AFTER = new Date('9999-12-31T23:59:59Z')

/**
 * Writes the CA, server, peer and client certificates, and returns the client credentials. A certificate and its key
 * share a file so that one rename replaces both, because a running etcd rereads them on each handshake.
 */
export async function issueCredentials(
  directory: string,
  secret: Uint8Array,
  member: { readonly name: string; readonly address: string },
): Promise<ClientCredentials> {
  await mkdir(directory, { recursive: true, mode: 0o700 })
  await chmod(directory, 0o700)

  const authority = await deriveAuthority(secret)
  const hosts = [member.name, member.address]
  const paths = credentialPaths(directory)

  // The server and peer certificates also need client auth, for etcd's gateway and for outgoing peer connections.
  const [server, peer, client] = await Promise.all([
    signLeaf(authority, member.name, hosts, ['server', 'client']),
    signLeaf(authority, member.name, hosts, ['server', 'client']),
    signLeaf(authority, `muster ${member.name}`, [], ['client']),
  ])

  const ca = `${authority.certificate.toString('pem')}\n`
  await writeDurably(paths.ca, ca)
  await writeDurably(paths.server, server)
  await writeDurably(paths.peer, peer)
  await writeDurably(paths.client, client)
  return { ca, cert: client, key: client }
}

interface Authority {
  readonly key: CryptoKey
  readonly certificate: x509.X509Certificate
}

/** Derives the CA from the secret. All servers get the same key, subject, serial and dates; only signatures differ. */
async function deriveAuthority(secret: Uint8Array): Promise<Authority> {
  const seed = hkdf(sha256, secret, undefined, new TextEncoder().encode('muster datastore CA key'), 48)
  // The 48-byte seed is reduced to a 32-byte scalar without bias (FIPS 186-5 A.2.1).
  const scalar = p256.utils.randomSecretKey(seed)
  const point = p256.getPublicKey(scalar, false)

  const base64url = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64url')
  const publicJwk = {
    kty: 'EC',
    crv: 'P-256',
    x: base64url(point.subarray(1, 33)),
    y: base64url(point.subarray(33)),
  }
  const [key, publicKey] = await Promise.all([
    crypto.subtle.importKey('jwk', { ...publicJwk, d: base64url(scalar) }, KEY_ALGORITHM, false, ['sign']),
    crypto.subtle.importKey('jwk', publicJwk, KEY_ALGORITHM, true, ['verify']),
  ])

  const certificate = await x509.X509CertificateGenerator.createSelfSigned(
    {
      serialNumber: CA_SERIAL,
      name: CA_SUBJECT,
      notBefore: NOT_BEFORE,
      notAfter: NOT_AFTER,
      signingAlgorithm: SIGNING_ALGORITHM,
      keys: { privateKey: key, publicKey },
      extensions: [
        new x509.BasicConstraintsExtension(true, 0, true),
        new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
        await x509.SubjectKeyIdentifierExtension.create(publicKey, false, crypto),
      ],
    },
    crypto,
  )
  return { key, certificate }
}

async function signLeaf(
  authority: Authority,
  commonName: string,
  hosts: readonly string[],
  usages: readonly ('server' | 'client')[],
): Promise<string> {
  const keyPair = await crypto.subtle.generateKey(KEY_ALGORITHM, true, ['sign', 'verify'])
  const alternativeNames = hosts.map((host) => ({
    type: isIP(host) === 0 ? ('dns' as const) : ('ip' as const),
    value: host,
  }))

  const certificate = await x509.X509CertificateGenerator.create(
    {
      subject: [{ CN: [commonName] }],
      issuer: authority.certificate.subject,
      notBefore: NOT_BEFORE,
      notAfter: NOT_AFTER,
      signingAlgorithm: SIGNING_ALGORITHM,
      publicKey: keyPair.publicKey,
      signingKey: authority.key,
      extensions: [
        new x509.BasicConstraintsExtension(false, undefined, true),
        new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
        new x509.ExtendedKeyUsageExtension(
          usages.map((usage) => x509.ExtendedKeyUsage[usage === 'server' ? 'serverAuth' : 'clientAuth']),
        ),
        await x509.AuthorityKeyIdentifierExtension.create(authority.certificate, false, crypto),
        ...(alternativeNames.length > 0 ? [new x509.SubjectAlternativeNameExtension(alternativeNames)] : []),
      ],
    },
    crypto,
  )

  const key = await crypto.subtle.exportKey('pkcs8', keyPair.privateKey)
  return `${certificate.toString('pem')}\n${x509.PemConverter.encode(key, 'PRIVATE KEY')}\n`
}
