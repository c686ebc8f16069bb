/**
 * Derives k3s' tokens from the plan's secrets and the datastore epoch. All servers share one server password, because
 * it also encrypts the CA keys in the datastore.
 */
import { X509Certificate } from 'node:crypto'
import { hkdf } from '@noble/hashes/hkdf.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { sha256Hex } from '../../base/files/checksum.ts'
import { memoize } from '../../base/memoize.ts'

export function serverPassword(secret: Uint8Array, epoch: number): string {
  return deriveHex(secret, `k3s server token ${epoch}`)
}

export function agentPassword(agentSecret: Uint8Array, epoch: number): string {
  return deriveHex(agentSecret, `k3s agent token ${epoch}`)
}

/** Builds a token in k3s' secure format, with which k3s connects only to servers that use the given CA. */
export const pinnedToken = (caHash: string, user: 'server' | 'node', password: string): string =>
  `K10${caHash}::${user}:${password}`

export const extractTokenPassword = (token: string): string => token.trim().split(':').at(-1) ?? ''

/**
 * Computes the CA hash for a k3s token. For a certificate chain it hashes the root, so that intermediates can be
 * renewed. For a single certificate, or a chain without a root, it hashes the whole file.
 */
export const caHash = memoize((pem: string): string | null => {
  const certificates = [...pem.matchAll(/-----BEGIN CERTIFICATE-----[\s\S]+?-----END CERTIFICATE-----/g)]
  try {
    const [leaf, ...issuers] = certificates.map(([text]) => new X509Certificate(text))
    if (leaf === undefined) return null

    let current = leaf
    for (let steps = issuers.length; steps > 0; steps--) {
      const issuer = issuers.find(
        (candidate) => current.checkIssued(candidate) && current.verify(candidate.publicKey),
      )
      if (issuer === undefined) break
      if (issuer.issuer === issuer.subject) return sha256Hex(issuer.raw)
      current = issuer
    }
    return sha256Hex(pem)
  } catch {
    return null
  }
})

const deriveHex = memoize((secret: Uint8Array, purpose: string): string =>
  Buffer.from(hkdf(sha256, secret, undefined, new TextEncoder().encode(purpose), 32)).toString('hex'),
)
