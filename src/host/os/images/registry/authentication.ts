/**
 * Sends registry requests with bearer token or HTTP basic authentication. Credentials are scoped to one host, so
 * neither a mirror nor a redirect target receives the registry's password.
 */
import type { IncomingMessage } from 'node:http'
import * as z from 'zod'
import type { Secret } from '../../../../core/base/secret.ts'
import { jsonOrNull } from '../../../base/files/json.ts'
import { isWithoutTls, reasonOf } from '../../../base/outbound/failure-reason.ts'
import { sendRequest } from '../../../base/outbound/http-request.ts'
import { readLimited } from '../../../base/read-limited.ts'
import { FINAL_STATUS, redactedUrl } from '../../../downloads/origin.ts'
import { retryAfterMs, retryAfterText } from '../../../downloads/retry-after.ts'
import { DOCUMENT_BYTES_MAX } from '../oci.ts'
import { parseChallenges } from './challenges.ts'
import { PLAIN_REGISTRY, type RegistryPasswords, type RegistrySettings } from './reference.ts'

const REDIRECTS_MAX = 8

const tokenSchema = z.union([
  z.object({ token: z.string().min(1) }).transform(({ token }) => token),
  z.object({ access_token: z.string().min(1) }).transform(({ access_token }) => access_token),
])

export class RegistryError extends Error {
  readonly isFinal: boolean
  /** The delay that the registry requested with Retry-After, or null. */
  readonly restMs: number | null
  readonly isRateLimited: boolean

  constructor(
    message: string,
    isFinal: boolean,
    options?: ErrorOptions & { readonly restMs?: number | null; readonly isRateLimited?: boolean },
  ) {
    super(message, options)
    this.isFinal = isFinal
    this.restMs = options?.restMs ?? null
    this.isRateLimited = options?.isRateLimited ?? false
  }
}

interface LoginOptions {
  readonly registries: ReadonlyMap<string, RegistrySettings>
  /** The PEM file of additional CAs for hosts that have no CA file configured. */
  readonly caFile: string | null
  readonly env: Readonly<Record<string, string | undefined>>
  readonly signal: AbortSignal
}

export type RegistryRequest = (
  url: string,
  headers: Readonly<Record<string, string>>,
  /** Selects the password, and the token's scope if the registry's challenge does not specify one. */
  repository: string,
) => Promise<IncomingMessage>

export function authenticatedRequests({ registries, caFile, env, signal }: LoginOptions): RegistryRequest {
  const settingsFor = (host: string): RegistrySettings => settingsOf(registries, host)

  const isAllowed = ({ protocol, host }: URL): boolean =>
    protocol === 'https:' || (protocol === 'http:' && settingsFor(host).isPlainHttp === true)

  const authorizations = new Map<string, string>()

  const send: RegistryRequest = async (url, headers, repository) => {
    const loggedInHosts = new Set<string>()
    for (;;) {
      const { response, host } = await followRedirects(url, headers, (requestHost) =>
        authorizations.get(requestHost),
      )
      const { statusCode = 0 } = response
      if (statusCode === 200 || statusCode === 206) return response

      response.destroy()
      if (statusCode === 401 && loggedInHosts.has(host) && basicAuthorizationFor(host, repository) === null) {
        throw loginRequiredError(host)
      }
      if (statusCode !== 401 || loggedInHosts.has(host) || loggedInHosts.size > REDIRECTS_MAX)
        throw httpError(response)

      // If the registry rejected a cached bearer token, drop the token and retry anonymously. Harbor sends the URL of
      // its token service only in response to anonymous requests.
      if (authorizations.delete(host)) continue
      loggedInHosts.add(host)
      authorizations.set(host, await login(host, response.headers['www-authenticate'] ?? '', repository))
    }
  }

  const loginRequiredError = (host: string): RegistryError => {
    const reason = settingsFor(host).passwords?.reread() ?? `os.registries has none for ${host}`
    return new RegistryError(`the registry requires credentials, and ${reason}`, true)
  }

  const basicAuthorizationFor = (host: string, repository: string): string | null => {
    const { username, passwords } = settingsFor(host)
    passwords?.reread()
    const password = passwordFor(repository, passwords?.current ?? new Map())
    if (username === null || password === undefined) return null
    return `Basic ${Buffer.from(`${username}:${password.reveal()}`).toString('base64')}`
  }

  const login = async (host: string, challengeHeader: string, repository: string): Promise<string> => {
    const basic = basicAuthorizationFor(host, repository)
    const challenges = parseChallenges(challengeHeader)
    const bearer = challenges.find(({ scheme }) => scheme === 'bearer')?.parameters
    const realm = bearer?.get('realm') ?? ''

    if (bearer !== undefined && URL.canParse(realm) && isAllowed(new URL(realm))) {
      const url = new URL(realm)
      const service = bearer.get('service')
      if (service !== undefined) url.searchParams.set('service', service)
      url.searchParams.set('scope', bearer.get('scope') ?? `repository:${repository}:pull`)
      return `Bearer ${await fetchToken(url, host, basic)}`
    }

    if (basic === null) throw loginRequiredError(host)
    if (challenges.some(({ scheme }) => scheme === 'basic')) return basic
    const offeredSchemes = challenges.map((challenge) => challenge.scheme).join(', ') || 'none at all'
    throw new RegistryError(
      bearer === undefined
        ? `the registry does not support password authentication (${offeredSchemes.slice(0, 100)})`
        : `the registry’s token endpoint ${redactedUrl(realm)} is not an https URL, and its host lacks plain_http`,
      true,
    )
  }

  const fetchToken = async (url: URL, host: string, basic: string | null): Promise<string> => {
    const { response } = await followRedirects(url.href, {}, (requestHost) =>
      requestHost === url.host && basic !== null ? basic : undefined,
    )
    const { statusCode = 0 } = response
    if (statusCode !== 200) {
      response.destroy()
      if (statusCode === 429) throw httpError(response)
      if (basic === null && [401, 403].includes(statusCode)) throw loginRequiredError(host)
      const reason = `${redactedUrl(url.href)} did not return an access token (HTTP status ${statusCode})`
      throw new RegistryError(reason, FINAL_STATUS.has(statusCode))
    }

    const token = tokenSchema.safeParse(jsonOrNull((await readBounded(response)).toString('utf8')))
    if (!token.success) {
      throw new RegistryError(`${redactedUrl(url.href)} did not return an access token`, true)
    }
    return token.data
  }

  const followRedirects = async (
    url: string,
    headers: Readonly<Record<string, string>>,
    authorizationFor: (host: string) => string | undefined,
  ): Promise<{ response: IncomingMessage; host: string }> => {
    let currentUrl = new URL(url)
    for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
      const authorization = authorizationFor(currentUrl.host)
      const requestHeaders = authorization === undefined ? headers : { ...headers, authorization }
      const outbound = { caFile: settingsFor(currentUrl.host).caFile ?? caFile, env }
      const response = await sendRequest(currentUrl, { headers: requestHeaders, signal }, outbound).catch(
        (cause: Error) => {
          if (isWithoutTls(cause.cause)) throw noTlsError(currentUrl.host)
          throw new RegistryError(cause.message, false, { cause })
        },
      )

      const { statusCode = 0, headers: responseHeaders } = response
      if (![301, 302, 303, 307, 308].includes(statusCode) || responseHeaders.location === undefined) {
        return { response, host: currentUrl.host }
      }

      response.destroy()
      const nextUrl = URL.canParse(responseHeaders.location, currentUrl.href)
        ? new URL(responseHeaders.location, currentUrl)
        : null
      if (nextUrl === null || !isAllowed(nextUrl)) {
        throw new RegistryError(
          'the registry redirects to a URL that is not https, and whose host lacks plain_http',
          true,
        )
      }
      currentUrl = nextUrl
    }
    throw new RegistryError(`the registry redirects more than ${REDIRECTS_MAX} times`, true)
  }

  return send
}

/** Finds a host's settings. As in URLs, the case and a default port do not matter. */
export function settingsOf(registries: LoginOptions['registries'], host: string): RegistrySettings {
  for (const [configuredHost, settings] of registries) {
    const scheme = settings.isPlainHttp ? 'http' : 'https'
    if (new URL(`${scheme}://${configuredHost}`).host === new URL(`${scheme}://${host}`).host) return settings
  }
  return PLAIN_REGISTRY
}

const noTlsError = (host: string): RegistryError =>
  new RegistryError(
    `the registry does not use TLS. To allow that, set \`plain_http: true\` for ${host} in os.registries`,
    true,
  )

/** As in Podman, the longest matching path wins. As in Docker, any login for the host serves otherwise. */
function passwordFor(repository: string, passwords: RegistryPasswords): Secret<string> | undefined {
  const names = repository.split('/')
  for (let length = names.length; length >= 0; length--) {
    const password = passwords.get(names.slice(0, length).join('/'))
    if (password !== undefined) return password
  }
  return [...passwords.values()][0]
}

export async function readBounded(response: IncomingMessage): Promise<Buffer> {
  const bytes = await readLimited(response, DOCUMENT_BYTES_MAX).catch((error: unknown) => {
    throw new RegistryError(error instanceof Error ? reasonOf(error) : String(error), false, { cause: error })
  })
  if (bytes === null) throw new RegistryError('the registry’s response is too long', true)
  return bytes
}

function httpError({ statusCode: status = 0, headers }: IncomingMessage): RegistryError {
  const reasons: Readonly<Record<number, string>> = {
    401: 'the registry rejects the credentials',
    403: 'access is denied',
    404: 'there is no such image',
    429: 'too many requests',
  }

  const retryDelayMs = retryAfterMs(headers['retry-after'], Date.now())
  const description = `${reasons[status] ?? `HTTP status ${status}`}${retryAfterText(retryDelayMs)}`
  return new RegistryError(description, FINAL_STATUS.has(status), {
    restMs: retryDelayMs,
    isRateLimited: status === 429,
  })
}
