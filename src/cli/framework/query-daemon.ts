/** Provides the standard ways to query the daemon, and to wait for an answer. Neither mistakes an error for an answer. */
import { setTimeout as sleep } from 'node:timers/promises'
import { DaemonApiError, NoDaemonError } from '../../host/api/errors.ts'
import { CliError } from './errors.ts'

export type RequestError = DaemonApiError | NoDaemonError

/** The result of a request. A command that guards data or access must not treat `cannot-tell` as success. */
export type DaemonReply<T> =
  | { readonly kind: 'answered'; readonly value: T }
  /** The daemon is unreachable, has refused the request, or could not find out. */
  | { readonly kind: 'cannot-tell'; readonly error: RequestError }

/** @throws CliError if the daemon's release lacks the route */
export async function queryDaemon<T>(request: () => Promise<T>): Promise<DaemonReply<T>> {
  try {
    return { kind: 'answered', value: await request() }
  } catch (error) {
    if (!(error instanceof DaemonApiError || error instanceof NoDaemonError)) throw error
    if (isUnknownRoute(error)) throw tooOldError('run this command')
    return { kind: 'cannot-tell', error }
  }
}

/** The result of a check that does not end the wait. */
export const KEEP_WAITING = { keepsWaiting: true } as const

type CheckResult<Result> = Result | typeof KEEP_WAITING | Promise<Result | typeof KEEP_WAITING>

interface Wait<Answer, Result> {
  /** Pass `stopSignal` to the request too, so that a request that hangs cannot prolong the wait. */
  readonly request: () => Promise<Answer>
  readonly intervalMs: number
  /** Returns the result of the wait, or `KEEP_WAITING`. */
  readonly check: (answer: Answer) => CheckResult<Result>
  /** Replaces `check` after a failed request. By default the wait continues, because the daemon may be restarting. */
  readonly onFailure?: (error: RequestError) => CheckResult<Result>
  /** Ends the wait when it aborts. The first request is always made. */
  readonly stopSignal?: AbortSignal | undefined
  /** Ends a stopped wait, by default with the signal's reason. `lastError` is null if the last request was answered. */
  readonly onStop?: (lastError: RequestError | null) => Result
}

/**
 * Repeats a request until its answer passes a check.
 * @throws the error of a request that can never succeed, such as one without permission
 */
export async function waitFor<Answer, Result>(wait: Wait<Answer, Result>): Promise<Result> {
  const { request, intervalMs, check, onFailure = () => KEEP_WAITING, stopSignal, onStop } = wait
  let lastError: RequestError | null = null
  let internalErrors = 0

  do {
    let reply: DaemonReply<Answer>
    try {
      reply = await queryDaemon(request)
    } catch (error) {
      if (stopSignal?.aborted && error === stopSignal.reason) break
      throw error
    }

    lastError = reply.kind === 'cannot-tell' ? reply.error : null
    internalErrors = lastError?.code === 'MUSTER_E_API_INTERNAL' ? internalErrors + 1 : 0
    if (lastError && (PERMANENT_ERROR_CODES.has(lastError.code) || internalErrors > INTERNAL_ERRORS_MAX)) {
      throw lastError
    }

    const result = await (reply.kind === 'answered' ? check(reply.value) : onFailure(reply.error))
    if (result !== KEEP_WAITING) return result as Result
    await sleep(intervalMs, undefined, { signal: stopSignal }).catch(() => undefined)
  } while (!stopSignal?.aborted)

  if (onStop === undefined) throw stopSignal?.reason
  return onStop(lastError)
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

const isUnknownRoute = (error: unknown): boolean =>
  error instanceof DaemonApiError && error.code === 'MUSTER_E_API_NOT_FOUND'

/** @param task completes "the daemon is too old to …" */
const tooOldError = (task: string): CliError =>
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
