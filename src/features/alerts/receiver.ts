/** Sends a request to a webhook or a heartbeat URL, and interprets the answer. */
import type { IncomingMessage } from 'node:http'
import { errorText } from '../../core/base/error-text.ts'
import {
  type OutboundOptions,
  type OutboundRequest,
  sendRequest,
} from '../../host/base/outbound/http-request.ts'
import { formatProxySuffix } from '../../host/base/outbound/proxies.ts'
import { Redactor } from '../../host/observe/journal/redactor.ts'
import { TestError } from '../sealed-settings/serve.ts'

const RESPONSE_TIMEOUT_MS = 15_000
const RESPONSE_TEXT_MAX = 200
/** How long to wait for a busy receiver that names no time. */
const DEFAULT_RETRY_DELAY_MS = 5_000
const BUSY_STATUSES = [429, 502, 503, 504]

export interface ReceiverAnswer {
  readonly status: number
  readonly text: string
  /** Set if the receiver is busy. */
  readonly retryAfterMs?: number
}

export async function sendToReceiver(
  url: string,
  request: OutboundRequest,
  origin: OutboundOptions,
): Promise<ReceiverAnswer> {
  const parsedUrl = new URL(url)
  const signal = AbortSignal.any([request.signal, AbortSignal.timeout(RESPONSE_TIMEOUT_MS)])
  const response = await sendRequest(parsedUrl, { ...request, signal }, origin).catch((cause: unknown) => {
    throw signal.aborted
      ? new Error(`no answer in time${formatProxySuffix(parsedUrl, origin.env)}`, { cause })
      : cause
  })

  const status = response.statusCode ?? 0
  const bodyStart = (await readFirstLine(response)).slice(0, RESPONSE_TEXT_MAX + url.length)
  const text = redactUrl(bodyStart, parsedUrl).slice(0, RESPONSE_TEXT_MAX)
  if (!BUSY_STATUSES.includes(status)) return { status, text }

  // Retry-After can also be a date, which is ignored because it depends on the receiver's clock.
  const retryAfterSeconds = Number(response.headers['retry-after'])
  return {
    status,
    text,
    retryAfterMs: retryAfterSeconds >= 0 ? retryAfterSeconds * 1_000 : DEFAULT_RETRY_DELAY_MS,
  }
}

/** Returns null if the receiver has accepted the request. Healthchecks answers with 200 even for an unknown check. */
export function receiverRefusalReason({ status, text }: ReceiverAnswer): string | null {
  if (text === 'OK (not found)') return 'it does not know this URL'
  if (status >= 200 && status < 300) return null
  return `it answers with ${status}${status >= 300 && status < 400 ? ', a redirect, which muster does not follow' : ''}`
}

/**
 * Returns a sentence with the receiver's answer, because some receivers report a failure only in the text.
 * @throws TestError unless the receiver accepts the request
 */
export async function describeTestResult(
  host: string,
  request: Promise<ReceiverAnswer>,
  hint: string,
): Promise<string> {
  const response = await request.catch((error: unknown) => {
    throw new TestError(`cannot send the test to ${host}: ${errorText(error)}`, hint)
  })

  const { status, text, retryAfterMs } = response
  const message = `${host} answers with ${status}${text && `: ${text}`}`
  if (receiverRefusalReason(response) === null) return message

  throw new TestError(
    message,
    retryAfterMs === undefined ? hint : 'the receiver is busy: try again later',
    retryAfterMs,
  )
}

export function refuseInDrill({ isDrill }: { readonly isDrill: boolean }): void {
  if (isDrill) {
    throw new TestError(
      'this machine sends no alerts, because `backups.drill` marks its cluster as a copy for testing restores',
      'run the command on the production cluster instead',
    )
  }
}

/** Redacts the parts of the URL after the host, which a receiver may quote in its response. */
const redactUrl = (text: string, { pathname, searchParams }: URL): string =>
  new Redactor([pathname, ...pathname.split('/'), ...searchParams.values()]).redact(text)

async function readFirstLine(response: IncomingMessage): Promise<string> {
  try {
    for await (const chunk of response) {
      const text = String(chunk).trim()
      // The first line of indented JSON would be only a brace.
      return text.startsWith('{') ? text.replace(/\s+/g, ' ') : (text.split(/\r?\n/)[0] ?? '')
    }
  } catch {
    // Only the HTTP status matters, so an error in the body is ignored.
  }
  return ''
}
