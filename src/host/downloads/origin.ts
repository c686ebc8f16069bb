/**
 * Downloads over HTTP or HTTPS from any offset. Redirects to any host are followed, because the caller verifies the
 * checksum.
 */
import type { IncomingMessage } from 'node:http'
import { errorText } from '../../core/base/error-text.ts'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { asError } from '../base/as-error.ts'
import { connectionFailureReason } from '../base/outbound/failure-reason.ts'
import { type OutboundOptions, sendRequest } from '../base/outbound/http-request.ts'
import { formatProxySuffix, isCausedByProxy, PROXY_HINT } from '../base/outbound/proxies.ts'
import { ContentError } from './errors.ts'
import { retryAfterMs, retryAfterText } from './retry-after.ts'

const REDIRECTS_MAX = 8
/** The HTTP status codes that indicate a permanent error, for which a retry is pointless. */
export const PERMANENT_HTTP_STATUSES: ReadonlySet<number> = new Set([400, 401, 403, 404, 405, 410, 451])

export interface OriginOptions extends OutboundOptions {
  /** Rejects redirects from HTTPS to HTTP. Set this for downloads that have no checksum. */
  readonly requiresHttps?: boolean
}

export interface OriginBody {
  readonly size: number | null
  readonly chunks: AsyncIterable<Uint8Array>
}

export class OriginError extends Error {
  override readonly name = 'OriginError'
  /** Whether the error is permanent, so that an immediate retry would fail too. */
  readonly isPermanent: boolean
  /** The delay that the server requested with Retry-After, or 0. */
  readonly restMs: number
  /** The HTTP status code, or null if there is none. */
  readonly status: number | null

  constructor(
    message: string,
    isPermanent: boolean,
    options?: ErrorOptions & { readonly restMs?: number | null; readonly status?: number },
  ) {
    super(message, options)
    this.isPermanent = isPermanent
    this.restMs = options?.restMs ?? 0
    this.status = options?.status ?? null
  }
}

/** Opens the URL at a byte offset. @throws OriginError, which reading the body can also throw */
export async function openOrigin(
  url: string,
  offset: number,
  options: OriginOptions,
  signal: AbortSignal,
): Promise<OriginBody> {
  let currentUrl = parseUrl(url)
  for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
    const response = await sendRangeRequest(currentUrl, offset, options, signal)
    const { statusCode = 0, headers } = response
    if ([301, 302, 303, 307, 308].includes(statusCode) && headers.location !== undefined) {
      response.destroy()
      const redirectUrl = parseUrl(headers.location, currentUrl)
      if (
        options.requiresHttps === true &&
        currentUrl.protocol === 'https:' &&
        redirectUrl.protocol !== 'https:'
      ) {
        throw new OriginError('the server redirects to a URL without https', true)
      }
      currentUrl = redirectUrl
      continue
    }

    // The server sends the whole file, even if a range was requested, so skip the bytes before the offset.
    if (statusCode === 200) {
      return { size: parseSize(headers['content-length'], 0), chunks: readBody(response, offset) }
    }
    if (statusCode === 206) {
      const range = /^bytes (\d+)-\d+\/(\d+|\*)$/.exec(headers['content-range'] ?? '')
      if (Number(range?.[1]) === offset) {
        return { size: parseSize(range?.[2], 0), chunks: readBody(response, 0) }
      }
    }

    response.destroy()
    // HTTP 416 on a resumed download means that no bytes are left. The caller's checksum test detects a truncated file.
    if (statusCode === 416 && offset > 0) return { size: null, chunks: emptyStream() }

    const retryDelayMs = retryAfterMs(headers['retry-after'], Date.now())
    const description =
      statusCode === 206 ? 'a different part of the file than requested' : `HTTP status ${statusCode}`
    throw new OriginError(
      `the server responded with ${description}${formatProxySuffix(currentUrl, options.env)}${retryAfterText(retryDelayMs)}`,
      PERMANENT_HTTP_STATUSES.has(statusCode),
      {
        restMs: retryDelayMs,
        status: statusCode,
      },
    )
  }
  throw new OriginError(`the server redirects more than ${REDIRECTS_MAX} times`, true)
}

/** Formats a URL for messages, without its credentials and query string, which may be secret. */
export function redactedUrl(url: string): string {
  const parsed = URL.parse(url)
  return parsed === null ? 'an invalid URL' : `${parsed.protocol}//${parsed.host}${parsed.pathname}`
}

export const originContentError = (name: string, url: string, error: Error): ContentError =>
  new ContentError(
    'MUSTER_E_CONTENT_ORIGIN',
    `cannot get ${name} from ${redactedUrl(url)}: ${error.message}`,
    isCausedByProxy(error)
      ? PROXY_HINT
      : 'check the URL, the network and the proxy. On a site without internet access, transfer the file with `muster bundle`',
    { cause: error },
  )

function parseUrl(text: string, base?: URL): URL {
  const url = URL.parse(text, base?.href)
  if (url !== null && ['http:', 'https:'].includes(url.protocol)) return url
  throw new OriginError('the download source is not an http or https URL', true)
}

function sendRangeRequest(
  url: URL,
  offset: number,
  options: OriginOptions,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  const headers = { 'accept-encoding': 'identity', ...(offset > 0 ? { range: `bytes=${offset}-` } : {}) }
  return sendRequest(url, { headers, signal }, options).catch((cause: unknown) => {
    throw new OriginError(errorText(cause), false, { cause })
  })
}

async function* emptyStream(): AsyncGenerator<Uint8Array> {}

async function* readBody(response: IncomingMessage, bytesToSkip: number): AsyncGenerator<Uint8Array> {
  let remainingSkip = bytesToSkip
  try {
    for await (const chunk of response) {
      const bytes = chunk as Uint8Array
      if (bytes.length > remainingSkip) yield bytes.subarray(remainingSkip)
      remainingSkip = Math.max(0, remainingSkip - bytes.length)
    }
  } catch (error) {
    throw new OriginError(connectionFailureReason(asError(error)), false, { cause: error })
  }
}

/** Parses the file size in a header. Returns null if the server does not know the size. */
function parseSize(text: string | undefined, minSize: number): number | null {
  const size = text === undefined || text === '*' ? null : Number(text)
  if (size === null || (Number.isSafeInteger(size) && size >= minSize && size <= ARTEFACT_BYTES_MAX)) {
    return size
  }
  throw new OriginError(`the server reports an invalid size, ${text} bytes`, true)
}
