/** Provides the standard ways to query and to poll the daemon. Neither mistakes an error for an answer. */
import { setTimeout as sleep } from 'node:timers/promises'
import { isOldUnknownRouteMessage } from '../../core/old-formats/legacy-text.ts'
import { DaemonApiError, NoDaemonError } from '../../host/api/errors.ts'
import { CliError } from './errors.ts'

export type RequestError = DaemonApiError | NoDaemonError

/** The result of a request. A command that guards data or access must not treat the last two kinds as success. */
export type DaemonReply<T> =
  | { readonly kind: 'answered'; readonly value: T }
  /** The daemon's release does not have the route. */
  | { readonly kind: 'too-old' }
  /** The daemon is unreachable, has refused the request, or could not find out. */
  | { readonly kind: 'cannot-tell'; readonly error: RequestError }

export async function queryDaemon<T>(request: () => Promise<T>): Promise<DaemonReply<T>> {
  try {
    return { kind: 'answered', value: await request() }
  } catch (error) {
    if (!(error instanceof DaemonApiError || error instanceof NoDaemonError)) throw error
    return isUnknownRoute(error) ? { kind: 'too-old' } : { kind: 'cannot-tell', error }
  }
}

interface PollOptions {
  readonly intervalMs: number
  /** Ends the polling when it aborts. The first request is always made. */
  readonly stopSignal?: AbortSignal | undefined
}

/**
 * Repeats a request and yields each reply, also while the daemon restarts. Pass `stopSignal` to the request too, so
 * that a request that hangs cannot prolong the wait.
 * @throws the error of a request that can never succeed, such as one without permission
 */
export async function* pollDaemon<T>(
  request: () => Promise<T>,
  { intervalMs, stopSignal }: PollOptions,
): AsyncGenerator<DaemonReply<T>, void, undefined> {
  let consecutiveInternalErrors = 0
  do {
    let reply: DaemonReply<T>
    try {
      reply = await queryDaemon(request)
    } catch (error) {
      if (stopSignal?.aborted && error === stopSignal.reason) return
      throw error
    }

    const failure = reply.kind === 'cannot-tell' ? reply.error : null
    consecutiveInternalErrors = failure?.code === 'MUSTER_E_API_INTERNAL' ? consecutiveInternalErrors + 1 : 0
    if (
      failure &&
      (PERMANENT_ERROR_CODES.has(failure.code) || consecutiveInternalErrors > INTERNAL_ERRORS_MAX)
    ) {
      throw failure
    }

    yield reply
    await sleep(intervalMs, undefined, { signal: stopSignal }).catch(() => undefined)
  } while (!stopSignal?.aborted)
}

/** A request can fail inside a daemon that is stopping. More failures in a row indicate a bug. */
const INTERNAL_ERRORS_MAX = 4

const PERMANENT_ERROR_CODES: ReadonlySet<string> = new Set([
  'MUSTER_E_API_ANSWER',
  'MUSTER_E_API_BODY',
  'MUSTER_E_API_DENIED',
  'MUSTER_E_API_KEY',
  'MUSTER_E_API_QUERY',
  'MUSTER_E_API_RIGHT',
  'MUSTER_E_API_TOO_LARGE',
  'MUSTER_E_STRANGER',
])

const isUnknownRoute = ({ code, message }: RequestError): boolean =>
  code === 'MUSTER_E_API_NOT_FOUND' || (code === 'MUSTER_E_API_RIGHT' && isOldUnknownRouteMessage(message))

/** @param task completes "the daemon is too old to …" */
export const tooOldError = (task: string): CliError =>
  new CliError('MUSTER_E_OLDER', `the daemon is too old to ${task}`, 'update muster on the machines')

/** @param question completes "cannot tell whether …" */
export const cannotTellError = (question: string, error: RequestError): CliError =>
  new CliError(
    'MUSTER_E_NOT_REACHED',
    `cannot tell whether ${question}: ${error.message}`,
    error.hint,
    {},
    error,
  )
