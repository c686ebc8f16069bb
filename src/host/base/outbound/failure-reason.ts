/** Describes why a connection to a server outside the cluster failed. */
import { errorCode } from '../../../core/base/error-text.ts'
import { asError } from '../as-error.ts'

const UNTRUSTED_CERTIFICATE =
  'the certificate is not signed by a trusted CA; add the CA to the system’s store, or name its PEM file in SSL_CERT_FILE'

const REASONS_BY_CODE: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'the connection broke',
  EHOSTUNREACH: 'no route to host',
  ENETUNREACH: 'network unreachable',
  ENOTFOUND: 'no such host name',
  EAI_AGAIN: 'the name server does not answer',
  ETIMEDOUT: 'no answer',
  ABORT_ERR: 'no answer',
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED_CERTIFICATE,
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED_CERTIFICATE,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED_CERTIFICATE,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED_CERTIFICATE,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED_CERTIFICATE,
}

/** Whether a server answered a TLS handshake in plain text. During a write, Node gives the reason only as text. */
export const isWithoutTls = (error: unknown): boolean =>
  errorCode(error) === 'ERR_SSL_WRONG_VERSION_NUMBER' ||
  (errorCode(error) === 'EPROTO' &&
    /wrong version number|packet length too long/.test(asError(error).message))

/** Returns a short reason for users. If several IP addresses were tried, it describes the first failure. */
export function connectionFailureReason(error: Error): string {
  const cause = error instanceof AggregateError ? asError(error.errors[0]) : error
  if (isWithoutTls(cause)) return 'the port does not use TLS, so its URL must begin with http://'
  return REASONS_BY_CODE[errorCode(cause) ?? ''] ?? cause.message.slice(0, 240)
}
