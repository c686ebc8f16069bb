/** Classifies libp2p dial errors and describes them for users. */
import { errorCode } from '../../../../core/base/error-text.ts'
import { asError } from '../../../base/as-error.ts'

export interface DialFailure {
  /** Why the dial failed: it reached this machine, a host without the token, an unexpected peer, or nothing. */
  readonly kind: 'self' | 'refused' | 'other' | 'unreachable'
  readonly text: string
}

const DESCRIPTIONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  EHOSTUNREACH: 'no route to host',
  ENETUNREACH: 'network unreachable',
  ENOTFOUND: 'no such host name',
  EAI_AGAIN: 'the name server does not answer',
  ETIMEDOUT: 'no answer',
  TimeoutError: 'no answer',
  AbortError: 'no answer',
}

export function dialFailure(error: unknown): DialFailure {
  if (error instanceof AggregateError && error.errors.length > 0) {
    return mostSpecific(error.errors.map(dialFailure))
  }

  const { name, message } = asError(error)
  const code = errorCode(error) ?? name
  if (message.includes('dial self')) return { kind: 'self', text: 'this machine itself' }
  if (name === 'EncryptionFailedError' && message.includes('does not match')) {
    return { kind: 'other', text: 'another peer answers there' }
  }
  if (name === 'EncryptionFailedError') {
    return { kind: 'refused', text: 'it does not know this network’s token' }
  }
  return { kind: 'unreachable', text: DESCRIPTIONS[code] ?? message.slice(0, 200) }
}

/** Of the dial failures for a peer's addresses, picks the one from the attempt that came closest to connecting. */
function mostSpecific(failures: readonly DialFailure[]): DialFailure {
  const specificFailure = (['refused', 'other', 'self'] as const)
    .map((kind) => failures.find((failure) => failure.kind === kind))
    .find((failure) => failure !== undefined)
  return specificFailure ?? failures[0] ?? { kind: 'unreachable', text: 'no answer' }
}
