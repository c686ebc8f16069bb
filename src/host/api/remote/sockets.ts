/** Provides socket helpers for connections to the remote API, both direct and relayed. */
import { createSecureContext, type SecureContext } from 'node:tls'
import type { KeyCredentials } from './certificate.ts'
import { sharedLookup } from './shared-lookup.ts'

/** The TCP keepalive delay. Keepalives detect a lost connection during a long stream, such as a followed log. */
export const TCP_KEEP_ALIVE_DELAY_MS = 15_000

export const DNS_LOOKUP_OPTIONS = { lookup: sharedLookup(), autoSelectFamily: true }
const secureContexts = new WeakMap<KeyCredentials, SecureContext>()

/** Returns the TLS context for a key and certificate. It is cached, so that OpenSSL parses each key only once. */
export function getCachedSecureContext(credentials: KeyCredentials): SecureContext {
  const secureContext =
    secureContexts.get(credentials) ?? createSecureContext({ ...credentials, minVersion: 'TLSv1.3' })
  secureContexts.set(credentials, secureContext)
  return secureContext
}

export function describeSocketError({ code, message }: NodeJS.ErrnoException): string {
  switch (code) {
    case 'ECONNREFUSED':
      return 'refuses connections: nothing listens there'
    case 'EHOSTUNREACH':
    case 'ENETUNREACH':
      return 'cannot be reached from here'
    case 'ENOTFOUND':
    case 'EAI_AGAIN':
      return 'cannot be resolved'
    case 'ECONNRESET':
      return 'ended the connection'
    default:
      return `failed (${code ?? message})`
  }
}
