/**
 * Downloads over HTTP or HTTPS from any offset, with support for proxies (HTTP_PROXY, HTTPS_PROXY, NO_PROXY) and a
 * private CA. Redirects to any host are followed, because the caller verifies the checksum.
 */
import { readFileSync } from 'node:fs'
import {
  type ClientRequest,
  Agent as HttpAgent,
  type IncomingMessage,
  type RequestOptions,
  request as requestHttp,
} from 'node:http'
import { Agent as HttpsAgent, request as requestHttps } from 'node:https'
import { getCACertificates } from 'node:tls'
import { errorCode } from '../../core/base/error-text.ts'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { asError } from '../base/as-error.ts'
import { ContentError } from './errors.ts'
import { proxyEnvFor } from './proxies.ts'
import { retryAfterMs, retryAfterText } from './retry-after.ts'

const REDIRECTS_MAX = 8
const IDLE_TIMEOUT_MS = 30_000
/** The HTTP status codes that indicate a permanent error, for which a retry is pointless. */
export const FINAL_STATUS: ReadonlySet<number> = new Set([400, 401, 403, 404, 405, 410, 451])

export interface OriginOptions {
  /** A PEM file with additional trusted CAs. It is read for each request, because it may be renewed. */
  readonly caFile: string | null
  readonly env: Readonly<Record<string, string | undefined>>
  /** Rejects redirects from HTTPS to HTTP. Set this for downloads that have no checksum. */
  readonly staysSecure?: boolean
}

export interface OriginBody {
  readonly size: number | null
  readonly pieces: AsyncIterable<Uint8Array>
}

export class OriginError extends Error {
  override readonly name = 'OriginError'
  /** Whether the error is permanent, so that an immediate retry would fail too. */
  readonly isFinal: boolean
  /** The delay that the server requested with Retry-After, or 0. */
  readonly restMs: number
  /** The HTTP status code, or null if there is none. */
  readonly status: number | null
  constructor(
    message: string,
    isFinal: boolean,
    options?: ErrorOptions & { readonly restMs?: number | null; readonly status?: number },
  ) {
    super(message, options)
    this.isFinal = isFinal
    this.restMs = options?.restMs ?? 0
    this.status = options?.status ?? null
  }
}

/** Opens the URL at byte offset `start`. @throws OriginError, which reading the body can also throw */
export async function openOrigin(
  url: string,
  start: number,
  options: OriginOptions,
  signal: AbortSignal,
): Promise<OriginBody> {
  let at = parseUrl(url)
  for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
    const response = await get(at, start, options, signal)
    const { statusCode = 0, headers } = response
    if ([301, 302, 303, 307, 308].includes(statusCode) && headers.location !== undefined) {
      response.destroy()
      const next = parseUrl(headers.location, at)
      if (options.staysSecure === true && at.protocol === 'https:' && next.protocol !== 'https:')
        throw new OriginError('the server redirects to a URL without https', true)
      at = next
      continue
    }
    if (statusCode === 200)
      return { size: sizeOf(headers['content-length'], 0), pieces: from(response, start) }
    if (statusCode === 206) {
      const range = /^bytes (\d+)-\d+\/(\d+|\*)$/.exec(headers['content-range'] ?? '')
      if (Number(range?.[1]) === start) return { size: sizeOf(range?.[2], 0), pieces: from(response, 0) }
    }
    response.destroy()
    // HTTP 416 on a resumed download means that no bytes are left. The caller's checksum test detects a truncated file.
    if (statusCode === 416 && start > 0) return { size: null, pieces: nothing() }
    const restMs = retryAfterMs(headers['retry-after'], Date.now())
    const what =
      statusCode === 206 ? 'a different part of the file than requested' : `HTTP status ${statusCode}`
    throw new OriginError(
      `the server responded with ${what}${retryAfterText(restMs)}`,
      FINAL_STATUS.has(statusCode),
      {
        restMs,
        status: statusCode,
      },
    )
  }
  throw new OriginError(`the server redirects more than ${REDIRECTS_MAX} times`, true)
}

/** Formats a URL for messages, without its credentials and query string, which may be secret. */
export function redactedUrl(url: string): string {
  try {
    const { protocol, host, pathname } = new URL(url)
    return `${protocol}//${host}${pathname}`
  } catch {
    return 'an invalid URL'
  }
}

export const originContentError = (name: string, url: string, error: Error): ContentError =>
  new ContentError(
    'MUSTER_E_CONTENT_ORIGIN',
    `cannot get ${name} from ${redactedUrl(url)}: ${error.message}`,
    'check the URL, the network and the proxy; muster keeps trying. On a site without internet access, transfer the file with `muster bundle`',
    { cause: error },
  )

function parseUrl(text: string, base?: URL): URL {
  try {
    const url = new URL(text, base)
    if (['http:', 'https:'].includes(url.protocol)) return url
  } catch {
    // The URL is malformed. Fall through to the "not an http or https URL" error below.
  }
  throw new OriginError('the download source is not an http or https URL', true)
}

function get(url: URL, start: number, options: OriginOptions, signal: AbortSignal): Promise<IncomingMessage> {
  const common = {
    signal,
    headers: {
      'accept-encoding': 'identity',
      'user-agent': 'muster',
      ...(start > 0 ? { range: `bytes=${start}-` } : {}),
    },
  }
  return new Promise((resolve, reject) => {
    const fail = (error: Error): void => reject(new OriginError(reasonOf(error), false, { cause: error }))
    try {
      const request = requestTo(url, common, options)
      request.setTimeout(IDLE_TIMEOUT_MS, () => request.destroy(new Error('no answer')))
      request.on('response', resolve)
      request.on('error', fail)
      request.end()
    } catch (error) {
      fail(asError(error))
    }
  })
}

/** The connection timeout per IP address of a host. Node's default of 250 ms is too short for satellite links. */
const ATTEMPT_MS = 2_000

export const requestTo = (url: URL, request: RequestOptions, origin: OriginOptions): ClientRequest =>
  (url.protocol === 'https:' ? requestHttps : requestHttp)(url, { ...request, agent: agentTo(url, origin) })

export function agentTo(url: URL, { caFile, env }: OriginOptions, keepAlive = false): HttpAgent {
  const proxyEnv = proxyEnvFor(url, env)
  return url.protocol === 'https:'
    ? secureAgent({ caFile, env: proxyEnv }, keepAlive)
    : new HttpAgent({ proxyEnv, keepAlive, autoSelectFamilyAttemptTimeout: ATTEMPT_MS })
}

export function secureAgent({ caFile, env }: OriginOptions, keepAlive = false): HttpsAgent {
  const ca = caFile === null ? {} : { ca: [...getCACertificates('default'), readFileSync(caFile, 'utf8')] }
  const options = { proxyEnv: { ...env }, keepAlive, autoSelectFamilyAttemptTimeout: ATTEMPT_MS }
  return new HttpsAgent({ ...options, ...ca })
}

async function* nothing(): AsyncGenerator<Uint8Array> {}

async function* from(response: IncomingMessage, skipped: number): AsyncGenerator<Uint8Array> {
  let skip = skipped
  try {
    for await (const piece of response) {
      const bytes = piece as Uint8Array
      if (bytes.length > skip) yield bytes.subarray(skip)
      skip = Math.max(0, skip - bytes.length)
    }
  } catch (error) {
    throw new OriginError(reasonOf(asError(error)), false, { cause: error })
  }
  if (!response.complete) throw new OriginError('the connection broke', false)
}

function sizeOf(text: string | undefined, least: number): number | null {
  const size = text === undefined || text === '*' ? null : Number(text)
  if (size === null || (Number.isSafeInteger(size) && size >= least && size <= ARTEFACT_BYTES_MAX))
    return size
  throw new OriginError(`the server reports an invalid size, ${text} bytes`, true)
}

const ERRNO_MESSAGES: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'the connection broke',
  EHOSTUNREACH: 'no route to host',
  ENETUNREACH: 'network unreachable',
  ENOTFOUND: 'no such host name',
  EAI_AGAIN: 'the name server does not answer',
  ETIMEDOUT: 'no answer',
}

export function reasonOf(error: Error): string {
  const cause = error instanceof AggregateError ? asError(error.errors[0]) : error
  return ERRNO_MESSAGES[errorCode(cause) ?? ''] ?? cause.message.slice(0, 200)
}
